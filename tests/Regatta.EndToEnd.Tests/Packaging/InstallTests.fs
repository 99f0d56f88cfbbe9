/// The ways to install a node: the commands of docs/how-to/install.md.
module Regatta.EndToEnd.Tests.Packaging.InstallTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let testDirectory = "tests/Regatta.EndToEnd.Tests/Packaging"

/// The page's commands. What it keeps in /tmp is in the scratch directory.
let private commands (scratch: TempDirectory) heading =
    [ for line in Page.commands "docs/how-to/install.md" heading -> line.Replace("/tmp/", scratch.Path + "/") ]

/// Environment variables that keep everything of Podman in the scratch directory.
let private podman (scratch: TempDirectory) =
    let images, containers = scratch.PathOf "images", scratch.PathOf "containers"
    File.WriteAllText(scratch.PathOf "storage.conf", $"[storage]\ndriver = \"vfs\"\ngraphroot = \"{images}\"\nrunroot = \"{containers}\"\n")
    // The machine may be a container, too: without the rights to create control groups and to raise limits.
    let limits = "[\"nofile=16384:16384\", \"nproc=4096:4096\"]"

    File.WriteAllText(
        scratch.PathOf "containers.conf",
        $"[containers]\ncgroups = \"disabled\"\nenv = [\"REGATTA_TIMEOUT=60s\"]\ndefault_ulimits = {limits}\n"
    )

    [ $"""CONTAINERS_STORAGE_CONF={scratch.PathOf "storage.conf"}"""
      $"""CONTAINERS_CONF={scratch.PathOf "containers.conf"}""" ]

let private readFiles directory = [ for file in DirectoryInfo(directory).GetFiles() -> file.Name, File.ReadAllBytes file.FullName ]

let private build () =
    for name in [ "jq"; "apt-get" ] do
        Machine.needsCommand "the packages" name

    use scratch = new TempDirectory()
    Page.run scratch [] (commands scratch "Build the packages")
    readFiles (scratch.PathOf "packages")

/// The packages, which are built once for all tests.
let private packages =
    lazy
        (match Environment.GetEnvironmentVariable "REGATTA_TEST_PACKAGES" with
         | null -> build ()
         | directory -> readFiles directory)

let copyPackages (scratch: TempDirectory) =
    let directory = Directory.CreateDirectory(scratch.PathOf "packages").FullName

    for name, content in packages.Value do
        File.WriteAllBytes(Path.Combine(directory, name), content)

/// Runs a section's commands. They have a network of their own, because they use default ports.
let private runWithPackages scratch (setup: string list) heading =
    copyPackages scratch
    Page.run scratch [ "unshare"; "-mn" ] ("ip link set lo up" :: setup @ commands scratch heading)

let private contents =
    testCase "the packages have this version, the bill of materials and the licences" (fun () ->
        use scratch = new TempDirectory()
        copyPackages scratch

        Page.run
            scratch
            []
            [ $"cd {scratch.Path}/packages"
              "[ $(ls | wc -l) = $(($(wc -l < SHA256SUMS) + 1)) ]"
              for bundled in [ "Google.Protobuf"; "Microsoft.NETCore.App.Runtime"; "zstd"; "@codemirror/view" ] do
                  $"grep -q '^{bundled}' THIRD-PARTY-NOTICES.txt"
                  $"grep -q '{bundled}' regatta.cdx.json"
              for file in [ "THIRD-PARTY-NOTICES.txt"; "regatta.cdx.json" ] do
                  $"tar -xOf regatta-*.tar.gz regatta/{file} | cmp - {file}"
                  $"grep -q {file} Regatta.Tool.{Baseline.version}.nupkg"
              "dpkg-deb -x regatta_*.deb unpacked"
              "cat LICENSE THIRD-PARTY-NOTICES.txt | cmp - unpacked/usr/share/doc/regatta/copyright"
              $"dpkg-deb -f regatta_*.deb Version | grep -F '{Baseline.version.Replace('-', '~')}+'"
              for field in [ "version"; "appVersion" ] do
                  $"tar -xOf regatta-*.tgz regatta/Chart.yaml | grep -Fx '{field}: {Baseline.version}'" ])

let private imageContents =
    testCase "the image's bill of materials lists every Debian package in it, and the image has root certificates" (fun () ->
        use scratch = new TempDirectory()
        copyPackages scratch

        Page.run
            scratch
            []
            [ $"cd {scratch.Path}"
              "mkdir root"
              "tar -xOf packages/regatta-*-image.tar layer.tar | tar -xC root"
              "cmp root/app/regatta.cdx.json packages/regatta-*-image.cdx.json"
              """jq -r '.components[] | select(.purl | startswith("pkg:deb/")) | .name' root/app/regatta.cdx.json | sort > listed"""
              "ls root/usr/share/doc | sort | diff - listed"
              "grep -x libc6 listed"
              "grep -q Google.Protobuf root/app/regatta.cdx.json"
              "grep -q 'BEGIN CERTIFICATE' root/etc/ssl/certs/ca-certificates.crt" ])

let private unknownLicence =
    testCase "nothing is built with an unknown licence, or with a native library that nobody has reviewed" (fun () ->
        use scratch = new TempDirectory()

        Page.run
            scratch
            []
            [ $"git clone -q . {scratch.Path}/clone"
              $"cd {scratch.Path}/clone"
              "rm src/packaging/sbom/licenses/BSD-3-Clause.txt"
              "sed -i s/RocksDB@/RocksDB@0./ src/packaging/sbom/reviewed.json"
              "git -c user.name=test -c user.email=test@localhost commit -qam test"
              "if src/packaging/build packages chart 2> errors; then false; fi"
              "grep 'Google.Protobuf .* unknown licence' errors"
              "grep 'RocksDB.* has a native library' errors"
              "rmdir packages" ])

let private nativeProgram =
    testCase "the archive's program runs without .NET, and with a read-only home directory" (fun () ->
        Machine.needsRoot "the archive's program"
        use scratch = new TempDirectory()
        let withoutDotnet = "mount -t tmpfs none \"$(dirname \"$(readlink -f \"$(command -v dotnet)\")\")\""
        runWithPackages scratch [ withoutDotnet; $"export HOME={scratch.Path}" ] "Archive"
        let regatta = scratch.PathOf "regatta-install/regatta"
        let nobody = [ "--reuid=65534"; "--regid=65534"; "--clear-groups"; "env"; "-i"; "HOME=/proc" ]
        Machine.runOrFail "chmod" [ "755"; scratch.Path ] |> ignore
        Expect.isMatch (Machine.runOrFail "setpriv" (nobody @ [ regatta; "--version" ])) @"^\d+\.\d+\.\d+" "its version")

let private image =
    testCase "the image runs as an ordinary user with a read-only file system, and keeps its data in a volume" (fun () ->
        Machine.needsRoot "the image"
        Machine.needsCommand "the image" "podman"
        Machine.needsCommand "the image" "crun"
        use scratch = new TempDirectory()

        runWithPackages
            scratch
            [ "export " + String.concat " " (podman scratch)
              // crun refuses machines that have control groups of both versions.
              "! mountpoint -q /sys/fs/cgroup/unified || umount /sys/fs/cgroup/unified" ]
            "Container image")

let tests = testList "installation" [ contents; imageContents; unknownLicence; nativeProgram; image ]
