//! Divides one long test among the shards of `make proof`.

/// The share of `items` that `ICHOR_PART` selects, such as `2/3`. Without the variable, all items.
pub fn own<T>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    select(
        items,
        &std::env::var("ICHOR_PART").unwrap_or_else(|_| "1/1".to_owned()),
    )
}

fn select<T>(items: impl IntoIterator<Item = T>, part: &str) -> Vec<T> {
    let (number, count) = part.split_once('/').unwrap_or_default();
    let [number, count] = [number, count].map(|text| text.parse::<usize>().unwrap_or_default());
    assert!(
        (1..=count).contains(&number),
        "ICHOR_PART is {part:?}, but must have the form 2/3"
    );
    items.into_iter().skip(number - 1).step_by(count).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_item_is_in_one_part() {
        let parts = ["1/3", "2/3", "3/3"].map(|part| super::select(0..5, part));
        assert_eq!(parts, [vec![0, 3], vec![1, 4], vec![2]]);
    }
}
