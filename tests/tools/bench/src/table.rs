//! The results table of a benchmark.

use std::fmt::Write as _;

/// One measurement of Ichor and of the baseline.
#[derive(Clone, Debug)]
pub struct Row {
    /// What was measured.
    pub what: String,
    /// Its unit.
    pub unit: &'static str,
    /// The baseline's value; `None` if it was not measured.
    pub peer: Option<f64>,
    /// Ichor's value.
    pub ours: f64,
    /// The upper limit for the ratio of Ichor to the baseline, or for Ichor's value if there is no
    /// baseline. `None` makes the row informational.
    pub wanted: Option<f64>,
}

impl Row {
    /// An informational row without a baseline.
    pub fn new(what: String, unit: &'static str, ours: f64) -> Self {
        Self {
            what,
            unit,
            peer: None,
            ours,
            wanted: None,
        }
    }

    pub fn against(self, baseline: f64) -> Self {
        Self {
            peer: Some(baseline),
            ..self
        }
    }

    pub fn goal(self, limit: f64) -> Self {
        Self {
            wanted: Some(limit),
            ..self
        }
    }

    /// Discards the value if the measured work did not finish, so that it cannot meet the goal.
    pub fn finished(self, is_finished: bool) -> Self {
        let ours = if is_finished {
            self.ours
        } else {
            f64::INFINITY
        };
        Self { ours, ..self }
    }
}

/// Formats `rows` as aligned text, with each ratio and whether it meets its target.
pub fn render(rows: &[Row]) -> String {
    let width = rows.iter().map(|r| r.what.chars().count()).max();
    let width = width.unwrap_or(0);
    let mut text = format!(
        "{:width$}  {:>12}  {:>12}  {:>6}  {:>6}\n",
        "", "baseline", "ichor", "ratio", "wanted"
    );
    for row in rows {
        let figure = |value: f64| match row.unit {
            _ if value.is_infinite() => "unfinished".to_owned(),
            "" | "calls" | "trips" => format!("{value:.0} {}", row.unit),
            "cores" => format!("{value:.4} {}", row.unit),
            _ => format!("{value:.2} {}", row.unit),
        };
        let peer = row.peer.map_or("-".to_owned(), figure);
        let ratio = row.peer.map(|peer| row.ours / peer);
        let _ = writeln!(
            text,
            "{:width$}  {peer:>12}  {:>12}  {:>6}  {:>6}{}",
            row.what,
            figure(row.ours),
            ratio
                .filter(|r| r.is_finite())
                .map_or("-".to_owned(), |r| format!("{r:.3}")),
            row.wanted.map_or("-".to_owned(), |w| format!("{w}")),
            match row.wanted {
                Some(wanted) if ratio.unwrap_or(row.ours) <= wanted => "  met",
                Some(_) => "  missed",
                None => "",
            }
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_above_the_target_is_marked_missed() {
        let row = |ours| Row {
            what: "drain".to_owned(),
            unit: "s",
            peer: Some(40.0),
            ours,
            wanted: Some(0.25),
        };
        let text = render(&[row(8.0), row(11.0)]);
        let lines: Vec<_> = text.lines().collect();
        assert!(
            lines[1].contains("0.200") && !lines[1].contains("missed"),
            "{text}"
        );
        assert!(lines[2].ends_with("missed"), "{text}");
    }

    #[test]
    fn unfinished_work_misses_its_goal() {
        let row = Row::new("rollout".to_owned(), "s", 1.0).goal(2.0);
        let text = render(&[
            row.clone().finished(true),
            row.clone().finished(false),
            row.against(f64::INFINITY).finished(false),
        ]);
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[1].ends_with("met"), "{text}");
        for line in &lines[2..] {
            assert!(
                line.contains("unfinished") && line.ends_with("missed"),
                "{text}"
            );
        }
    }

    #[test]
    fn value_without_a_baseline_uses_an_absolute_limit() {
        let row = |ours| Row {
            what: "removal".to_owned(),
            unit: "calls",
            peer: None,
            ours,
            wanted: Some(40.0),
        };
        let text = render(&[row(40.0), row(41.0)]);
        let lines: Vec<_> = text.lines().collect();
        assert!(!lines[1].contains("missed"), "{text}");
        assert!(lines[2].ends_with("missed"), "{text}");
    }
}
