# shellcheck shell=bash
# Functions for the scripts that build the lab. Each script prints one directory of the cache.

die() { printf 'error: %s\n' "$*" >&2; exit 1; }

need() {
  local program missing=
  for program; do command -v "$program" >/dev/null || missing+=" $program"; done
  [ -z "$missing" ] || die "the lab needs programs that are not installed:$missing"
}

# cached NAME FILE...: sets $dir to an empty directory for the content of the files. If that
# directory is already complete, prints it and exits.
cached() {
  dir=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/$1/$(cat "${BASH_SOURCE[0]}" "${@:2}" | sha256sum | cut -c1-16)
  mkdir -p "$dir"
  exec 9>"$dir/.lock"; flock 9
  if [ -e "$dir/complete" ]; then printf '%s\n' "$dir"; exit 0; fi
  rm -rf "${dir:?}"/*
}

finish() {
  rm -rf "$dir/work"
  touch "$dir/complete"
  printf '%s\n' "$dir"
}

# build MODULE OUTPUT [FLAG...] PACKAGE...
build() {
  local started=$SECONDS
  CGO_ENABLED=0 go -C "$1" build -trimpath -ldflags "-s -w" -o "$2" "${@:3}" >&2 || die "failed to build ${*: -1}"
  echo "  built ${*: -1} in $((SECONDS - started)) s" >&2
}

libraries=usr/lib/x86_64-linux-gnu

# unpack PACKAGE...: unpacks Debian packages into ./packages, without installing them.
unpack() {
  local package
  apt-get -qq -o APT::Sandbox::User=root download "$@" >&2 ||
    die "failed to download Debian packages. If the package lists are out of date, run: apt-get update"
  for package in *.deb; do dpkg -x "$package" packages; done
}

# put PROGRAM ROOT PATH: installs a program under ROOT, with its libraries from ./packages or the host.
put() {
  local link library
  install -D "$1" "$2/$3"
  for link in lib lib64; do mkdir -p "$2/usr/$link"; ln -sfn "usr/$link" "$2/$link"; done
  # Some programs need the loader although ldd reports them as static.
  for library in /lib64/ld-linux-x86-64.so.2 $(LD_LIBRARY_PATH=$PWD/packages/$libraries ldd "$1" 2>/dev/null | grep -o '/[^ ]*'); do
    install -D "$library" "$2/${library#"$PWD/packages"}"
  done
}

# The packages for put_iptables and nft.
# shellcheck disable=SC2034
netfilter=(iptables nftables libnftables1 libnftnl11 libmnl0 libxtables12 libjansson4 libedit2 libbsd0)

# put_iptables ROOT
put_iptables() {
  local program
  for program in ip{,6}tables{,-save,-restore}; do put packages/usr/sbin/xtables-nft-multi "$1" "usr/bin/$program"; done
  cp -a "packages/$libraries/xtables" "/$libraries/libm.so.6" "$1/$libraries/"
}

# put_tool PROGRAM: makes a program from ./packages available as $dir/bin/NAME.
put_tool() {
  local name=${1##*/}
  put "$1" "$dir/tools" "$name"
  mkdir -p "$dir/bin"
  printf '#!/bin/bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$dir/tools/$libraries" "$dir/tools/$name" >"$dir/bin/$name"
  chmod +x "$dir/bin/$name"
}

# Turns each directory in ./images into an image layer in $dir/layers.
pack_layers() {
  local image
  mkdir -p "$dir/layers"
  for image in images/*; do tar -C "$image" -cf "$dir/layers/${image#*/}.tar" .; done
}
