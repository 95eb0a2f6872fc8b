//! Runs a node in QEMU, where it has a disk and firmware, and can restart.

use std::path::PathBuf;
use std::process::Command;

use super::{REGISTRY, RealTalos, address, lock, name, run, shell, uuid, variable};
use crate::error::{BedError, Result};

const KERNEL_ARGUMENTS: &str = include_str!("../../../go/kernel-arguments.txt");

impl RealTalos {
    /// Starts a node from the kernel that `tests/support/go/build-talos-metal.sh` has built.
    pub async fn power_on_machine(&self, node: usize) -> Result<()> {
        let image = PathBuf::from(variable("ICHOR_TALOS_METAL")?);
        let (name, ip) = (name(node), address(node));
        // A META partition makes a disk the system disk.
        let prepare = "truncate -s 8G disk; printf 'label: gpt\\nstart=1MiB, size=1MiB, type=linux, name=META\\n' | sfdisk -q disk";
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.arg("-kernel").arg(image.join("vmlinuz"));
        qemu.arg("-initrd").arg(image.join("initrd.img"));
        let network = format!("ip={ip}::10.77.0.1:255.255.255.0:{name}:eth0:off");
        let common = KERNEL_ARGUMENTS
            .lines()
            .filter(|line| !line.starts_with('#'));
        let arguments: Vec<_> = common.chain([network.as_str()]).collect();
        qemu.arg("-append").arg(arguments.join(" "));
        self.emulate(node, prepare, qemu).await
    }

    /// Starts cp-4 through UEFI, from the disk that `tests/support/go/build-talos-installers.sh` has built.
    pub async fn power_on_from_disk(&self) -> Result<()> {
        let built = variable("ICHOR_TALOS_INSTALLERS")?;
        let prepare =
            format!("cp --sparse=always '{built}/disk' /usr/share/OVMF/OVMF_VARS_4M.fd .");
        let variables = self.dir.join(name(4)).join("OVMF_VARS_4M.fd");
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args([
            "-drive",
            "if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_4M.fd",
        ]);
        qemu.args([
            "-drive",
            &format!("if=pflash,format=raw,file={}", variables.display()),
        ]);
        self.emulate(4, &prepare, qemu).await
    }

    /// Publishes one of the installers of `tests/support/go/build-talos-installers.sh`.
    pub async fn push_installer(&self, repository: &str, tag: &str) -> Result<()> {
        let layer = format!("{}/{tag}.tar", variable("ICHOR_TALOS_INSTALLERS")?);
        let mut push = self.lab("push");
        push.args([REGISTRY, &format!("{repository}:{tag}"), &layer]);
        run(push).await
    }

    /// `prepare` is a script that creates the file `disk` before the node's first start.
    async fn emulate(&self, node: usize, prepare: &str, mut qemu: Command) -> Result<()> {
        let (name, uuid) = (name(node), uuid(node));
        let dir = self.dir.join(&name);
        std::fs::create_dir_all(&dir).map_err(|e| BedError::file(&dir, e))?;
        let dir = dir.display();
        shell(&format!(
            "set -e; cd '{dir}'
            [ -e disk ] || {{ {prepare}; }}
            ip link show t{node} >/dev/null 2>&1 || {{ ip tuntap add t{node} mode tap; ip link set t{node} master br0 up; }}"
        ))
        .await?;
        // Newer CPU features, such as five-level paging and fast string copies, are slow to emulate.
        // A second emulated CPU can run stale code while Linux patches itself, which panics the kernel.
        qemu.args("-machine q35 -accel tcg,tb-size=1024 -cpu Westmere -smp 1 -m 3072".split(' '))
            .args(
                "-nographic -no-user-config -nodefaults -serial stdio -device virtio-rng-pci"
                    .split(' '),
            )
            .args(["-uuid", &uuid])
            .args([
                "-smbios",
                &format!("type=1,manufacturer=QEMU,product=ichor,uuid={uuid}"),
            ])
            .args([
                "-drive",
                &format!("if=none,id=d,file={dir}/disk,format=raw,cache=unsafe"),
            ])
            .args(["-device", "virtio-blk-pci,drive=d,serial=system"])
            .args([
                "-netdev",
                &format!("tap,id=n,ifname=t{node},script=no,downscript=no"),
            ])
            .args([
                "-device",
                &format!("virtio-net-pci,netdev=n,mac=02:00:00:77:00:0{node}"),
            ]);
        let process = self.supervisor.spawn(&name, qemu)?;
        lock(&self.running).insert(node, process);
        Ok(())
    }
}
