//! Checks that the cost of `config import --rendered` grows linearly with the number of machines.

use ichor_bed::error::{BedError, Result};
use ichor_bed::sim::{Role, configuration};
use ichor_import::{Env, Options};

use crate::Size;
use crate::process::Process;
use crate::table::Row;

fn cpu_seconds(machines: usize) -> std::result::Result<f64, Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    for number in 0..machines {
        let own = format!(
            "\nmachine:\n    sysctls: {{vm.swappiness: '1'}}\n    env: {{SERIAL: a{number:024}}}\n"
        );
        let role = if number < 3 {
            Role::ControlPlane
        } else {
            Role::Worker
        };
        let text = configuration(role)
            .replacen("\nmachine:\n", &own, 1)
            .replace("auto: stable", &format!("hostname: m-{number}"));
        std::fs::write(directory.path().join(format!("m-{number}.yaml")), text)?;
    }
    let options = Options {
        default_cluster: None,
        files: &[],
        rendered: Some(directory.path()),
        bases: true,
        cluster: Some("demo"),
        role: None,
        machines: &[],
        rename: &[],
        env_files: &[],
        public: &[],
        against: None,
        priority: -100,
        prefix: None,
        taken: &[],
        partial: false,
        layout: ichor_import::Layout::Stream,
    };
    let before = Process::current().cpu_seconds()?;
    ichor_import::convert(options, &Env::new(), &mut |_| Ok(Vec::new()))?.manifests()?;
    Ok(Process::current().cpu_seconds()? - before)
}

pub fn run(size: Size) -> Result<Vec<Row>> {
    let (few, many) = size.choose((200, 600), (10, 30));
    let measure = |count| cpu_seconds(count).map_err(|error| BedError::Refused(error.to_string()));
    let title = format!("import of {many} machines against {few}, CPU");
    Ok(vec![
        Row::new(title, "s", measure(many)?)
            .against(measure(few)?)
            .goal(4.0),
    ])
}
