# shellcheck shell=bash disable=SC2154
# Runs the packaging scripts with bsdtar and BusyBox in place of the GNU tools.
mkdir bin out
for tool in base64 cat chmod cp cut dirname find gzip ls mkdir mktemp mv rm sed sort tail tee touch tr uname wc xargs; do
  ln -s "$(command -v busybox)" "bin/$tool"
done
for tool in bash kubectl shasum; do ln -s "$(command -v $tool)" bin/; done
ln -s "$(command -v bsdtar)" bin/tar
portable() { PATH=$PWD/bin GITHUB_REPOSITORY=Fork/ichor "$@"; }

portable "$root/deploy/package.sh" out
"$tools/helm" template out/ichor-chart.tgz | grep 'image: ghcr.io/fork/ichor-agent:v'
mkdir out/kubectl-ichor_darwin_arm64
echo program >out/kubectl-ichor_darwin_arm64/kubectl-ichor
portable "$root/krew/package.sh" out
grep github.com/Fork/ichor/releases out/krew.yaml
grep "$(sha256sum <out/kubectl-ichor_darwin_arm64.tar.gz | cut -d ' ' -f 1)" out/krew.yaml
tar -tvf out/kubectl-ichor_darwin_arm64.tar.gz | grep -- '-rwxr-xr-x 0/0 .* kubectl-ichor'

# Without a compiler for Linux, a target fails and names everything that it lacks.
mkdir checkout
cp -R "$root/deploy" "$root/Cargo.toml" checkout/
if portable checkout/deploy/image.sh 2>said || portable checkout/deploy/deploy.sh 2>>said; then exit 1; fi
for part in 'no image was built' cargo-zigbuild 'IMAGE must' skopeo context; do grep "$part" said; done

# A stand-in for cargo-zigbuild produces the program.
mkdir -p lib/rustlib/aarch64-unknown-linux-musl/lib checkout/target/aarch64-unknown-linux-musl/release
echo program >checkout/target/aarch64-unknown-linux-musl/release/ichor-agent
for tool in rustc cargo cargo-zigbuild zig; do printf '#!/bin/sh\necho %s\n' "$PWD" >bin/$tool; chmod +x bin/$tool; done
CARGO_TARGET_DIR='' portable checkout/deploy/image.sh
skopeo copy oci-archive:checkout/target/image/ichor-agent_linux_arm64.tar dir:copied
