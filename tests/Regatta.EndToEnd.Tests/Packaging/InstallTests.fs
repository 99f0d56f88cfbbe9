/// The ways to install a node: the commands of docs/how-to/install.md, and the Helm chart.
module Regatta.EndToEnd.Tests.Packaging.InstallTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private chart = "src/packaging/helm/regatta"
let private testDirectory = "tests/Regatta.EndToEnd.Tests/Packaging"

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

let private build () =
    for name in [ "podman"; "docker-registry"; "apt-get" ] do
        Machine.needsCommand "the packages" name

    use scratch = new TempDirectory()
    use ports = Ports.Take()
    let withBase = Path.Combine(Build.repository, testDirectory, "with-base-image")
    Page.run scratch ("env" :: podman scratch @ [ withBase; string ports.Base ]) (commands scratch "Build the packages")
    [ for file in DirectoryInfo(scratch.PathOf "packages").GetFiles() -> file.Name, File.ReadAllBytes file.FullName ]

/// The packages, which are built once for all tests.
let private packages = lazy (build ())

let private copyPackages (scratch: TempDirectory) =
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
        Machine.needsCommand "the image" "crun"
        use scratch = new TempDirectory()

        runWithPackages
            scratch
            [ "export " + String.concat " " (podman scratch)
              // crun refuses machines that have control groups of both versions.
              "! mountpoint -q /sys/fs/cgroup/unified || umount /sys/fs/cgroup/unified" ]
            "Container image")

let private refusals =
    [ "", "set exactly one of"
      "tls.insecure=true,tls.secretName=a", "set exactly one of"
      "tls.insecure=true,replicas=2", "must be one of 1, 3, 5"
      "tls.insecure=true,nodeIds={1,2}", "one id for each"
      "tls.insecure=true,config.Raft=1", "'Raft'"
      "tls.insecure=true,image.name=a", "additional properties 'name' not allowed" ]

let private values =
    [ "tls.insecure=true,replicas=1"
      "tls.secretName=a,antiAffinity=preferred,config.etcd\\.listen=2379=default"
      "tls.certManager.issuer.name=a,serviceMonitor.enabled=true,join=true,replicas=5,nodeIds={1,2,3,6,7}"
      "tls.secretName=a,role=follower,config.replication\\.leader-address=https://a:8444" ]

let private chartValues =
    testCase "the Helm chart gives nodes options that they accept, and refuses wrong values" (fun () ->
        Machine.needsCommand "the Helm chart" "helm"
        use scratch = new TempDirectory()
        let template = [ "template"; "regatta"; Path.Combine(Build.repository, chart); "--set" ]

        for set, reason in refusals do
            let result = Machine.run (TimeSpan.FromMinutes 1.) "helm" (template @ [ set ])
            Expect.notEqual result.ExitCode 0 set
            Expect.stringContains result.Error reason set

        for set in values do
            Machine.runOrFail "helm" [ "lint"; "--strict"; Path.Combine(Build.repository, chart); "--set"; set ] |> ignore
            let rendered = Machine.runOrFail "helm" (template @ [ set; "--show-only"; "templates/configmap.yaml" ])
            let configurations = Regex.Matches(rendered, @"(?m)^  \S+\.yaml: \|\n((?:    .*\n?)+)")
            Expect.isNonEmpty configurations set

            for configuration in configurations do
                File.WriteAllText(scratch.PathOf "node.yaml", Regex.Replace(configuration.Groups[1].Value, "(?m)^    ", ""))
                let role = if set.Contains "role=follower" then "follower" else "leader"
                Machine.runOrFail Build.regatta [ role; "--print-config"; "--config"; scratch.PathOf "node.yaml" ] |> ignore)

let private labels =
    testCase "the Helm chart gives metrics the labels that alerts and dashboards need" (fun () ->
        Machine.needsCommand "the Helm chart" "helm"
        let set = "tls.insecure=true,serviceMonitor.enabled=true"
        let rendered = Machine.runOrFail "helm" [ "template"; "frankfurt"; Path.Combine(Build.repository, chart); "--set"; set ]
        Expect.stringContains rendered "targetLabel: job, replacement: regatta }" "the job"
        Expect.stringContains rendered "targetLabel: site, replacement: \"frankfurt\" }" "the site")

/// Runs commands with an apiserver of Kubernetes; see cluster.sh.
let private inCluster (scratch: TempDirectory) (lines: string list) =
    Machine.needsRoot "Kubernetes"

    for name in [ "helm"; "kubectl"; "kube-apiserver"; "etcd"; "openssl" ] do
        Machine.needsCommand "Kubernetes" name

    let start =
        [ $"""cluster={scratch.PathOf "cluster"}"""; "mkdir $cluster"; $". {testDirectory}/cluster.sh"; "start_apiserver" ]

    Page.run scratch [ "unshare"; "-mnp"; "--kill-child"; "--mount-proc" ] (start @ lines)

let private apiserver =
    testCase "Kubernetes accepts the Helm chart's objects with strict validation, and under its strictest rules for pods" (fun () ->
        use scratch = new TempDirectory()
        let validate = "kubectl create --dry-run=server --validate=strict --warnings-as-errors -f -"

        inCluster
            scratch
            [ for set in values do
                  // The kinds of cert-manager and of Prometheus' operator are not known to this cluster.
                  if not (set.Contains "certManager") then $"helm template regatta {chart} --set '{set}' | {validate}" ])

let private site =
    testCase "the Helm chart's pods found a site on Kubernetes, grow, shrink and replace a lost volume" (fun () ->
        Machine.needsRoot "a site of the Helm chart"

        for name in [ "kubelet"; "kube-controller-manager"; "kube-scheduler"; "coredns"; "containerd"; "catatonit" ] do
            Machine.needsCommand "a site of the Helm chart" name

        use scratch = new TempDirectory()
        copyPackages scratch
        let page = File.ReadAllText(Path.Combine(Build.repository, "docs/how-to/install.md"))
        let forOneMachine = Regex.Match(page, "`(--set antiAffinity=.*?)`").Groups[1].Value
        // For the commands that run in pods, and against elections because the machine is busy.
        let longTimeoutFlags =
            "--set 'env[0].name=REGATTA_TIMEOUT,env[0].value=60s,env[1].name=REGATTA_RAFT_ELECTION_TIMEOUT,env[1].value=3s'"

        let certificate = scratch.PathOf "regatta-certs/regatta.crt"

        inCluster
            scratch
            [ $"start_machine {scratch.Path}/packages/regatta-*-image.tar"
              $"regatta() {{ {Build.regatta} \"$@\"; }}"
              for line in commands scratch "Kubernetes" do
                  if line.StartsWith "helm install" then $"{line} {forOneMachine} {longTimeoutFlags}" else line
              // The page's certificate is for the name that the chart tells clients.
              @"name=$(helm get notes regatta | sed -n 's/.* connect to \(.*\):8443.*/\1/p')"
              $"openssl x509 -noout -in {certificate} -checkhost $name | grep 'does match'"
              "remove_pods" ])

let tests = testList "installation" [ chartValues; labels; apiserver; contents; unknownLicence; nativeProgram; image; site ]
