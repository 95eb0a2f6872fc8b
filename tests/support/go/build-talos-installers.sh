#!/usr/bin/env bash
# Builds what the upgrade test of `make real-talos-metal` needs, and prints its directory:
#
#   disk          a system disk from which cp-4 boots v1.14.1 with systemd-boot
#   VERSION.tar   the image layer of Talos' installer, for v1.14.1 and v1.14.2
#   fake.tar      the image layer of talos/fake-installer
#
# v1.14.2 is v1.14.1 with its version string replaced, which avoids compiling Talos twice.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
efi=/usr/lib/systemd/boot/efi

metal=$("$here/build-talos-metal.sh")
out=$metal/installers-$(cat "$here"/{build-talos-installers.sh,kernel-arguments.txt,talos/fake-installer/main.go} | sha256sum | cut -c1-16)
mkdir -p "$out"
exec 9>"$out/.lock"; flock 9
if [ -e "$out/complete" ]; then printf '%s\n' "$out"; exit 0; fi

work=$out/work
rm -rf "$work" "$out/disk"; mkdir -p "$work"/{initrd,fake/bin,image/{bin,tmp,usr/install/amd64}}
cd "$here/talos"
export CGO_ENABLED=0
# The installer needs cloud SDKs that nothing else does. Talos' own module file selects their versions.
cp go.mod "$work/installer.mod"; cp go.sum "$work/installer.sum"
go build -mod=mod -modfile="$work/installer.mod" -trimpath -tags tcell_minimal,grpcnotrace -ldflags "-s -w" \
  -o "$work/image/bin/installer" github.com/siderolabs/talos/cmd/installer >&2
go build -trimpath -ldflags "-s -w" -o "$work/fake/bin/installer" ./fake-installer >&2

cd "$work"
tar -C fake -cf "$out/fake.tar" bin
cp $efi/systemd-bootx64.efi image/usr/install/amd64/systemd-boot.efi
cpio -i --quiet -D initrd <"$metal/initrd.img"
unsquashfs -quiet -no-progress -d root initrd/rootfs.sqsh >&2
cat >root/etc/extensions.yaml <<END
layers:
  - image: 0.sqsh
    metadata: {name: schematic, version: $(printf 'ab%.0s' {1..32}), author: "Image Factory (https://factory.test/)"}
END
printf '%s ip=10.77.0.14::10.77.0.1:255.255.255.0:cp-4:eth0:off' "$(grep -v '^#' "$here/kernel-arguments.txt" | xargs)" >cmdline

# uki FILE: appends the kernel and its inputs to systemd's stub.
uki() {
  local base size address section arguments=()
  read -r base size < <(objdump -p $efi/linuxx64.efi.stub | awk '$1 == "ImageBase" {b = $2} $1 == "SizeOfImage" {print b, $2}')
  address=$((16#$base + 16#$size))
  for section in .osrel=root/etc/os-release .cmdline=cmdline .initrd=initrd.img ".linux=$metal/vmlinuz"; do
    address=$(((address + 4095) / 4096 * 4096))
    arguments+=(--add-section "$section" --change-section-vma "${section%%=*}=$address")
    address=$((address + $(stat -c %s "${section#*=}")))
  done
  objcopy "${arguments[@]}" $efi/linuxx64.efi.stub "$1"
}

for version in v1.14.1 v1.14.2; do
  LC_ALL=C sed -i "s/v1\.14\.1/$version/g" root/usr/bin/init root/etc/os-release initrd/talos-init image/bin/installer
  mksquashfs root initrd/rootfs.sqsh -all-root -noappend -comp zstd -Xcompression-level 3 -quiet -no-progress >&2
  (cd initrd; find . | cpio -o -H newc --quiet) >initrd.img
  uki Talos-$version.efi
  ln -f Talos-$version.efi image/usr/install/amd64/vmlinuz.efi
  tar -C image -cf "$out/$version.tar" bin tmp usr
done

truncate -s 8G "$out/disk"
printf 'label: gpt\nstart=1MiB, size=1GiB, type=uefi, name=EFI\nsize=1MiB, type=linux, name=META\n' | sfdisk -q "$out/disk"
esp=$out/disk@@1M
mformat -i "$esp" -F -T $((1024 * 2048)) -h 64 -s 32 -v EFI ::
mmd -i "$esp" ::EFI ::EFI/boot ::EFI/Linux
mcopy -i "$esp" $efi/systemd-bootx64.efi ::EFI/boot/BOOTX64.efi
mcopy -i "$esp" Talos-v1.14.1.efi ::EFI/Linux/
rm -rf "$work"
touch "$out/complete"
printf '%s\n' "$out"
