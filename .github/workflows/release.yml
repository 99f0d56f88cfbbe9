# Builds and publishes the packages of a tag such as v1.0.0. CONTRIBUTING.md says what to do before you push the tag.
# This workflow has not run at GitHub; `tests/run long workflows` checks this file.
#
# The environment `release` needs these variables and secrets:
#   REGISTRY, REGISTRY_NAMESPACE       where the image and the chart go: a host name, and the path below it
#   REGISTRY_USER, REGISTRY_PASSWORD   a variable and a secret
#   NUGET_SOURCE, NUGET_API_KEY        a variable and a secret
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          - runner: ubuntu-24.04
            kinds: archive deb image chart nuget
          - runner: ubuntu-24.04-arm
            kinds: archive deb image
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    # The program needs the glibc of its build or a newer one, and the image is made of Debian 12's packages.
    container:
      image: node:26-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 11.0.x
      - name: Check that the tag names this version
        run: |
          version=$(dotnet msbuild src/Regatta.Cli -getProperty:Version)
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "the tag is $GITHUB_REF_NAME, but the version is $version" >&2; exit 1; }
      - run: apt-get -qq update && apt-get -qq install -y jq
      - run: src/packaging/audit
      - run: src/packaging/build packages ${{ matrix.kinds }}
      - name: Check that the program starts, and name the bill of materials after its architecture
        run: |
          tar -xzf packages/regatta-*.tar.gz
          regatta/regatta --version
          archive=$(echo packages/regatta-*.tar.gz)
          mv packages/regatta.cdx.json "${archive%.tar.gz}.cdx.json"
          mv packages/THIRD-PARTY-NOTICES.txt "${archive%.tar.gz}-THIRD-PARTY-NOTICES.txt"
          rm packages/SHA256SUMS packages/LICENSE
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.runner }}
          path: packages

  # Each step can run again, so that a release that was published only in part can be completed.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
      id-token: write
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      REGISTRY: ${{ vars.REGISTRY }}
      IMAGE: ${{ vars.REGISTRY }}/${{ vars.REGISTRY_NAMESPACE }}/regatta
      CHARTS: ${{ vars.REGISTRY }}/${{ vars.REGISTRY_NAMESPACE }}/charts
      NUGET_SOURCE: ${{ vars.NUGET_SOURCE }}
    steps:
      - name: Sign in to the registry
        env:
          NAMESPACE: ${{ vars.REGISTRY_NAMESPACE }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
          NUGET_API_KEY: ${{ secrets.NUGET_API_KEY }}
        run: |
          : "${REGISTRY:?}" "${NAMESPACE:?}" "${REGISTRY_USER:?}" "${REGISTRY_PASSWORD:?}" "${NUGET_SOURCE:?}" "${NUGET_API_KEY:?}"
          docker login "$REGISTRY" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          helm registry login "$REGISTRY" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
      - uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 11.0.x
      - uses: actions/download-artifact@v4
        with:
          path: packages
          merge-multiple: true
      - name: Write the checksums
        run: |
          (cd packages && sha256sum -- *) > SHA256SUMS
          mv SHA256SUMS packages
      - name: Attest the provenance of the files
        uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: packages/SHA256SUMS
      - name: Push the image for both architectures
        id: image
        run: |
          version=${GITHUB_REF_NAME#v}
          for architecture in x64 arm64; do
            docker load --input "packages/regatta-$version-linux-$architecture-image.tar"
            docker tag "regatta:$version" "$IMAGE:$version-$architecture"
            docker push "$IMAGE:$version-$architecture"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" "$IMAGE:$version-x64" "$IMAGE:$version-arm64"
          digest=$(docker buildx imagetools inspect "$IMAGE:$version" --format '{{json .Manifest}}' | jq -r .digest)
          echo "digest=$digest" >> "$GITHUB_OUTPUT"
      - name: Attest the provenance of the image
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - name: Push the chart
        run: helm push "packages/regatta-${GITHUB_REF_NAME#v}.tgz" "oci://$CHARTS"
      - name: Push the NuGet packages
        env:
          NUGET_API_KEY: ${{ secrets.NUGET_API_KEY }}
        run: dotnet nuget push "packages/*.nupkg" --source "$NUGET_SOURCE" --api-key "$NUGET_API_KEY" --skip-duplicate
      - name: Publish the files
        run: |
          notes="See [the changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md). The image is $IMAGE."
          options=(--verify-tag --draft --title "Regatta ${GITHUB_REF_NAME#v}" --notes "$notes")
          [[ $GITHUB_REF_NAME != *-* ]] || options+=(--prerelease)
          gh release view "$GITHUB_REF_NAME" > /dev/null || gh release create "$GITHUB_REF_NAME" "${options[@]}"
          gh release upload "$GITHUB_REF_NAME" packages/* --clobber
          gh release edit "$GITHUB_REF_NAME" --draft=false
