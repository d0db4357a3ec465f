#!/usr/bin/env bash
# Publishes a release on GitHub. The workflow of a tag runs it, and can repeat each command after a failure.
#
#   deploy/publish.sh image ARTIFACTS    builds the image and pushes it to the name in the packaged chart; needs docker
#   deploy/publish.sh files ARTIFACTS    creates the release of the tag with these files; needs gh
#
# ARTIFACTS is the output of `deploy/release.sh --repository URL --tag TAG`. Needs GH_TOKEN and GITHUB_ACTOR.
set -euo pipefail

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

# chart_value FILE KEY
chart_value() {
    tar --extract --to-stdout --file "$artifacts"/polyarch-chart-*.tgz "polyarch/$1" | sed -n "s/^$2: //p"
}

publish_image() {
    local image
    image=$(chart_value values.yaml '  repository'):$version
    docker build --file deploy/Dockerfile --tag "$image" --label "org.opencontainers.image.source=$repository" \
        --label "org.opencontainers.image.version=$version" .
    docker run --rm "$image" --version
    docker login "${image%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
    docker push "$image"
}

# The release stays a draft until it has all files. The files of a published release are never replaced.
publish_files() {
    local tag=v$version is_draft
    export GH_REPO=$repository
    is_draft=$(gh release view "$tag" --json isDraft --jq .isDraft) || is_draft=
    [ "$is_draft" != false ] || fail "$tag is already published; release a new version instead"
    if [ -z "$is_draft" ]; then
        gh release create "$tag" --draft --verify-tag --title "Polyarch $version" \
            --notes "See the [changelog]($repository/blob/$tag/CHANGELOG.md)."
    fi
    gh release upload "$tag" --clobber "$artifacts"/*
    gh release edit "$tag" --draft=false
}

[[ $# -eq 2 && $1 =~ ^(image|files)$ && -d $2 ]] || fail 'usage: deploy/publish.sh image|files ARTIFACTS'
[[ -n ${GH_TOKEN-} && -n ${GITHUB_ACTOR-} ]] || fail 'set GH_TOKEN to a token, and GITHUB_ACTOR to its user'
artifacts=$(realpath -- "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
(cd "$artifacts" && sha256sum --check --quiet SHA256SUMS)
version=$(chart_value Chart.yaml version)
repository=$(chart_value Chart.yaml home)
[[ $repository == https://github.com/* ]] || fail 'build the artifacts with the --repository of a project on GitHub'
"publish_$1"
