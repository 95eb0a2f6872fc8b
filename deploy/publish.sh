#!/usr/bin/env bash
# Publishes the artifacts of `make dist`: the signed image with its SBOM, the signed chart, and then
# the GitHub release. After a failure, run the script again.
#
# Usage: publish.sh TAG [DIRECTORY]      (default: target/dist)
#   GITHUB_ACTOR, GH_TOKEN   the credentials for the registry and for GitHub
#   RELEASE_REGISTRY, GITHUB_SERVER_URL, GITHUB_REPOSITORY   the destination, as for `make dist`
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
tag=${1:-}
cd "${2:-$root/target/dist}"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
refuse() { die "nothing was published, because $*"; }

check() {
  local tool digest file
  [ "$tag" = "v$version" ] || refuse "the tag is '$tag', but Cargo.toml has the version $version"
  for tool in cosign gh helm jq skopeo syft; do has $tool || refuse "$tool is not installed"; done
  if [ -z "${GITHUB_ACTOR:-}" ] || [ -z "${GH_TOKEN:-}" ]; then refuse "GITHUB_ACTOR or GH_TOKEN is not set"; fi
  for file in SHA256SUMS image_linux_{amd64,arm64}.tar kubectl-ichor_{linux,darwin,windows}_{amd64,arm64}.tar.gz; do
    [ -f "$file" ] || refuse "$file is missing. The release workflow builds all artifacts"
  done
  while read -r digest file; do
    [ "$(sha256 "$file")" = "$digest" ] || refuse "$file does not match SHA256SUMS. Run: make dist PARTS=packages"
  done <SHA256SUMS
  if ! grep -qF "$release_image:$tag" install.yaml || ! grep -qF "$release_url/download/$tag/" krew.yaml; then
    refuse "the artifacts were built for another version or destination. Run: make dist PARTS=packages"
  fi
}

# Joins the images of both architectures in one index, and pushes that.
push_image() {
  local layout=$work/image architecture digest image
  mkdir "$layout"
  for architecture in amd64 arm64; do
    tar -x -f image_linux_$architecture.tar -C "$layout"
    mv "$layout/index.json" "$work/$architecture.json"
  done
  jq -cs '{schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json", manifests: map(.manifests[] | del(.annotations))}' \
    "$work"/{amd64,arm64}.json >"$work/index"
  digest=$(sha256 "$work/index")
  printf '{"schemaVersion":2,"manifests":[{"mediaType":"application/vnd.oci.image.index.v1+json","digest":"sha256:%s","size":%s}]}' \
    "$digest" "$(size "$work/index")" >"$layout/index.json"
  mv "$work/index" "$layout/blobs/sha256/$digest"
  skopeo copy --all --preserve-digests "oci:$layout" "docker://$release_image:$tag"
  image=$release_image@sha256:$digest
  syft scan "registry:$image" --output "cyclonedx-json=$work/files/ichor-agent.cdx.json"
  cosign sign --yes "$image"
  cosign attest --yes --type cyclonedx --predicate "$work/files/ichor-agent.cdx.json" "$image"
}

push_chart() {
  local charts=${release_image%/*}/charts
  helm push ichor-chart.tgz "oci://$charts" 2>&1 | tee "$work/pushed"
  cosign sign --yes "$charts/ichor@$(sed -n 's/^Digest: //p' "$work/pushed")"
}

# This comes last, so that no manifest names an image that does not exist.
create_release() {
  local prerelease=false
  [[ $tag != *-* ]] || prerelease=true
  { cat SHA256SUMS; echo "$(sha256 "$work/files/ichor-agent.cdx.json")  ichor-agent.cdx.json"; } >"$work/files/SHA256SUMS"
  gh release create "$tag" ./*.* "$work"/files/* --repo="$repository" --verify-tag --generate-notes --prerelease=$prerelease
}

check
mkdir "$work/files"
# All tools read this one login, which ends with the script.
export DOCKER_CONFIG=$work REGISTRY_AUTH_FILE=$work/config.json HELM_REGISTRY_CONFIG=$work/config.json
skopeo login "${release_image%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
push_image
push_chart
create_release
echo "Published $release_url/tag/$tag"
