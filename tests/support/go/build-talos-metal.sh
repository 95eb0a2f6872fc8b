#!/usr/bin/env bash
# Builds the image that `make real-talos-metal` boots: Talos' programs with Debian's kernel and
# tools. Prints the directory that contains vmlinuz and initrd.img.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

"$here/../prerequisites.sh" check qemu
keys=/usr/share/keyrings/debian-archive-keyring.gpg

talos=$("$here/build-talos.sh")
out=$talos/metal-$(cat "$here/build-talos-metal.sh" "$here/talos/first/main.go" | sha256sum | cut -c1-16)
mkdir -p "$out"
exec 9>"$out/.lock"; flock 9
if [ -e "$out/complete" ]; then printf '%s\n' "$out"; exit 0; fi

work=$out/work kernel=$out/work/kernel user=$out/work/user root=$out/work/root initrd=$out/work/initrd
rm -rf "$work"; mkdir -p "$work"/apt/{etc/apt/preferences.d,var/{lib/apt/lists,cache/apt/archives}/partial}

# The packages are unpacked, not installed. Talos needs a kernel of 6.13 or newer, which
# Debian 13 has in its backports.
cd "$work/apt"
printf "deb [arch=amd64 signed-by=$keys] http://deb.debian.org/debian %s main\n" trixie trixie-backports >etc/apt/sources.list
# Ignore the host's packages, so that apt lists every required library.
apt() { "apt-$1" -o Dir="$work/apt" -o Dir::State::status=/dev/null -o APT::Architecture=amd64 -o APT::Sandbox::User=root -o APT::Install-Recommends=false "${@:2}"; }
apt get -qq update >&2
linux=$(apt cache pkgnames linux-image- | grep -E '^linux-image-[0-9.]+\+deb13-amd64$' | sort -V | tail -n 1)
tools=$(apt get -s install udev lvm2 dmsetup mdadm xfsprogs dosfstools e2fsprogs |
  awk '/^Inst/ {print $2}' | grep -vE '^((lib)?python|systemd$|dpkg|tar$|debconf|mount$|media-types|netbase|tzdata|libicu|gcc-)')
# shellcheck disable=SC2046,SC2086
apt get -qq download $(apt cache depends "$linux" | awk '/^  Depends: linux-/ {print $2}') $tools >&2
for package in *.deb; do
  case $package in linux-*) dpkg -x "$package" "$kernel" ;; *) dpkg -x "$package" "$user" ;; esac
done
ln -s usr/lib "$kernel/lib" # where modprobe looks, here or there
version=$(ls "$kernel/usr/lib/modules")

cd "$here/talos"
source=$(go list -m -f '{{.Dir}}' github.com/siderolabs/talos)/hack
cp -a "$talos/root" "$root"; rm "$root/usr/etc/in-container"
mkdir -p "$root"/boot/EFI "$root"/.extra "$root"/etc/{selinux/targeted/contexts/files,udev} "$root"/usr/lib/{udev/{rules.d,hwdb.d},systemd/network} \
  "$root"/usr/{libexec/kubernetes,share/{spdx,xfsprogs,zoneinfo/Etc}}
cp -a "$user"/usr/{bin,sbin}/. "$root/usr/bin/"; find "$root/usr/bin" -type l -lname '*sbin*' -delete
cp -a "$user"/usr/lib/. "$root/usr/lib/"; cp -a "$user"/usr/lib64/. "$root/usr/lib64/"
cp -a "$user/usr/share/xfsprogs/." "$root/usr/share/xfsprogs/"
(cd "$root/usr/share/xfsprogs/mkfs"; [ -e lts_6.18.conf ] || cp lts_6.12.conf lts_6.18.conf)
rm -rf "$root"/usr/lib/systemd/system
[ -e "$root/usr/bin/systemd-udevd" ] || ln -s ../lib/systemd/systemd-udevd "$root/usr/bin/"
install -m 644 "$source/lvm.conf" "$root/etc/lvm/"
install -m 644 "$source"/udevd/*.rules "$root/usr/lib/udev/rules.d/"
install -m 644 "$source/udevd/99-default.link" "$root/usr/lib/systemd/network/"
touch "$root"/usr/lib/udev/hwdb.bin "$root"/etc/{hostname,hosts,resolv.conf}

# The kernel modules to load before Talos starts.
mkdir -p "$initrd"/{lib/modules,proc,sys,dev,root,run,tmp}
depmod -b "$kernel" "$version"
for module in configfs efivarfs pstore fuse loop squashfs overlay xfs vfat virtio_blk virtio_net virtio_rng virtio_pci dm-mod nf_tables nft_ct nft_chain_nat \
  nf_conntrack_netlink br_netfilter bridge dummy tun nls_ascii nls_cp437; do
  modprobe --show-depends -d "$kernel" -S "$version" "$module" 2>/dev/null | awk '$1 == "insmod" {print $2}'
done | awk '!seen[$0]++' | while read -r file; do
  name=$(basename "${file%.xz}")
  case $file in *.xz) xz -dc "$file" ;; *) cat "$file" ;; esac >"$initrd/lib/modules/$name"
  echo "/lib/modules/$name"
done >"$initrd/modules.list"
wanted=$(grep -ho 'DefaultKernelVersion = "[^"]*' "$(go list -m -f '{{.Dir}}' github.com/siderolabs/talos/pkg/machinery)"/constants/*.go | cut -d'"' -f2)
mkdir -p "$root/usr/lib/modules/$version"; cp "$kernel/usr/lib/modules/$version"/modules.{builtin,order}* "$root/usr/lib/modules/$version/"
depmod -b "$root" "$version"
ln -s "$version" "$root/usr/lib/modules/$wanted"

mksquashfs "$root" "$initrd/rootfs.sqsh" -all-root -noappend -comp zstd -Xcompression-level 3 -quiet -no-progress >&2
CGO_ENABLED=0 go build -trimpath -ldflags "-s -w" -o "$initrd/talos-init" github.com/siderolabs/talos/internal/app/init
CGO_ENABLED=0 go build -trimpath -ldflags "-s -w" -o "$initrd/init" ./first
cp "$kernel/usr/lib/modules/$version/vmlinuz" "$out/"
(cd "$initrd"; find . | cpio -o -H newc --quiet) >"$out/initrd.img"
rm -rf "$work"
touch "$out/complete"
printf '%s\n' "$out"
