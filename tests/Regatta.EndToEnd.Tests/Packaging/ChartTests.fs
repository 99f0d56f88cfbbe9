/// The Helm chart, and the commands of docs/how-to/kubernetes.md.
module Regatta.EndToEnd.Tests.Packaging.ChartTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Packaging.InstallTests

let private chart = "src/packaging/helm/regatta"
let private page = "docs/how-to/kubernetes.md"

let private refusals =
    [ "", "set exactly one of"
      "tls.insecure=true,tls.secretName=a", "set exactly one of"
      "tls.insecure=true,replicas=2", "must be one of 1, 3, 5"
      "tls.insecure=true,nodeIds={1,2}", "one id for each"
      "tls.secretName=a,role=follower", "set externalAccess.hosts"
      "tls.secretName=a,service.type=LoadBalancer", "set externalAccess.hosts"
      "tls.secretName=a,externalAccess.hosts={a,b}", "one host for each"
      "tls.secretName=a,externalAccess.hosts={a:8444}", "is not a host name"
      "tls.secretName=a,externalAccess.hosts={10.0.0.1}", "is not a host name"
      "tls.secretName=a,externalAccess.hosts={a},config.replication\\.advertise-address=https://b:1", "not both"
      "tls.insecure=true,externalAccess.hosts={a}", "use TLS"
      "tls.insecure=true,singleCluster=true,service.type=LoadBalancer", "or set service.loadBalancerSourceRanges"
      "tls.insecure=true,podSpec.volumes[0].name=a", "extraVolumes"
      "tls.insecure=true,singleCluster=true,service.type=NodePort", "instead of NodePort"
      "joinTokenSecret=a", "set role=follower"
      @"tls.secretName=a,config.replication\.leader-address=https://a:1", "set role=follower"
      @"tls.secretName=a,config.rest\.address=https://0.0.0.0:9000", "must keep the port 8446"
      @"tls.secretName=a,config.raft\.node-id=2", "set nodeIds"
      "tls.secretName=a,config.data-dir=/var/lib/regatta2", "not on a volume"
      @"tls.secretName=a,config.rest\.client-cert-auth=true,livenessProbe.tcpSocket.port=rest", "set readinessProbe.tcpSocket"
      "tls.secretName=a,fullnameOverride=" + String('a', 53), "more than 52 characters"
      "tls.insecure=true,config.Raft=1", "'Raft'"
      "tls.insecure=true,image.name=a", "additional properties 'name' not allowed" ]

let private values =
    [ "tls.insecure=true,replicas=1"
      "tls.secretName=a,antiAffinity=preferred,config.etcd\\.listen=2379=default"
      "tls.certManager.issuer.name=a,serviceMonitor.enabled=true,join=true,replicas=5,nodeIds={1,2,3,6,7}"
      "tls.insecure=true,externalAccess.hosts={a},externalAccess.type=ClusterIP"
      @"tls.secretName=a,config.api\.address=https://[::]:8443,config.data-dir=/var/lib/regatta/node"
      @"tls.secretName=a,config.rest\.client-cert-auth=true,livenessProbe.tcpSocket.port=rest,readinessProbe.tcpSocket.port=api"
      "role=follower,joinTokenSecret=a,serviceMonitor.enabled=true"
      "role=follower,joinTokenSecret=a,tls.secretName=b,externalAccess.hosts={a,b,c}"
      for address in [ "singleCluster=true"; @"config.replication\.enabled=false"; @"config.replication\.advertise-address=https://b:1" ] do
          $@"tls.secretName=a,role=follower,config.replication\.leader-address={{https://a:1,https://a:2}},{address}" ]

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

/// Runs commands with the functions of cluster.sh.
let private inCluster (scratch: TempDirectory) (lines: string list) =
    Machine.needsRoot "Kubernetes"

    for name in [ "helm"; "kubectl"; "kube-apiserver"; "etcd"; "openssl"; "jq" ] do
        Machine.needsCommand "Kubernetes" name

    let start = [ $"""cluster={scratch.PathOf "cluster"}"""; "mkdir $cluster"; $". {testDirectory}/cluster.sh" ]

    Page.run scratch [ "unshare"; "-mnp"; "--kill-child"; "--mount-proc" ] (start @ lines)

/// What the cluster holds after an installation with all-values.yaml: objects, a JSONPath, and its result.
let private installed =
    let pod (path: string) (expected: string) = "statefulset/store", $"{{.spec.template.{path}}}", expected

    [ "service/store", "{.spec.ports[*].port}", "8443 8444 8446 2379 2380"
      "service/store-external-2", @"{.spec.selector.statefulset\.kubernetes\.io/pod-name} {.spec.ports[*].port}", "store-2 443"
      "service/store-external-2", "{.spec.loadBalancerSourceRanges[*]} {.metadata.annotations.scheme}", "10.0.0.0/8 internal"
      "service/store-external-2", "{.spec.publishNotReadyAddresses}", "true"
      "certificate/store-certificate", "{.spec.subject.organizations[*]}", "paris"
      "certificate/store-certificate", "{.spec.dnsNames[5:9]}", "a.example.com b.example.com c.example.com store.default.svc.corp.internal"
      "networkpolicy/store", "{.spec.ingress[1].ports[*].port} {..cidr}", "8443 8444 8446 2379 2380 10.0.0.0/8"
      "prometheusrule/store", "{.metadata.labels.team} {.spec.groups[0].rules[0].alert}", "monitoring RegattaSiteRefusesWrites"
      "serviceaccount/store", "{.metadata.labels.team} {.metadata.annotations.role}", "platform backups"
      "poddisruptionbudgets", "{.items}", "[]"
      pod "metadata.labels.team" "storage"
      pod "spec.serviceAccountName" "store"
      pod "spec.nodeSelector.pool" "storage"
      pod "spec.terminationGracePeriodSeconds" "90"
      pod "spec.securityContext.runAsUser" "1000000"
      pod "spec.affinity.podAntiAffinity..topologyKey" "kubernetes.io/hostname"
      pod @"spec.topologySpreadConstraints[0].labelSelector.matchLabels.app\.kubernetes\.io/instance" "eu"
      pod "spec.containers[*].name" "regatta audit"
      pod "spec.containers[0].securityContext.readOnlyRootFilesystem" "false"
      pod "spec.containers[0].volumeMounts[-2:].mountPath" "/etc/regatta/secrets/webhooks.example.com /backups" ]

let private apiserver =
    testCase "Kubernetes accepts the Helm chart's objects with strict validation, and under its strictest rules for pods" (fun () ->
        use scratch = new TempDirectory()
        let validate = "kubectl create --dry-run=server --validate=strict --warnings-as-errors -f -"

        inCluster
            scratch
            [ "start_apiserver"
              for set in values do
                  $"helm template regatta {chart} --set '{set}' | {validate}"
              $"{validate} < docs/examples/kubernetes/web.yaml"
              // YAML reads these names as a Boolean and a number.
              $"helm template no {chart} --set tls.insecure=true --set-string volume.storageClass=1 | {validate}"
              $"helm template eu {chart} -f {testDirectory}/all-values.yaml | {validate}"
              $"helm install eu {chart} -f {testDirectory}/all-values.yaml"
              "kubectl get configmap/store -o json | jq -r '.data.\"store-2.yaml\"' | grep 'advertise-address: https://c.example.com:443'"
              for objects, path, expected in installed do
                  $"shows '{expected}' kubectl get {objects} -o 'jsonpath={path}'" ])

let private upgrade =
    testCase "the Helm chart upgrades a release of 1.0.0-rc.3 with its values" (fun () ->
        use scratch = new TempDirectory()
        let install (name: string) (set: string) = $"helm install {name} {scratch.PathOf chart} --set '{set}'"
        let options = "kubectl get configmap/eu-regatta -o 'jsonpath={.data}'"

        inCluster
            scratch
            [ "start_apiserver"
              $"git archive $(git log -1 --format=%%H -- tests/baselines/data/1.0.0-rc.3.zip) {chart} docs/monitoring | tar -xC {scratch.Path}"
              install "eu" "tls.certManager.issuer.name=a,serviceMonitor.enabled=true,podSpec.priorityClassName=high"
              $"before=$({options})"
              for flag in [ "--reuse-values"; "--reset-then-reuse-values" ] do
                  $"helm upgrade eu {chart} {flag}"
                  $"shows \"$before\" {options}"
                  "shows high kubectl get statefulset/eu-regatta -o 'jsonpath={.spec.template.spec.priorityClassName}'"
                  "kubectl get poddisruptionbudget/eu-regatta"
              install
                  "us"
                  @"tls.secretName=a,role=follower,config.replication\.leader-address=https://a:8444,externalAccess.hosts={us.example.com}"
              $"helm upgrade us {chart} --reuse-values"
              "shows 'LoadBalancer 8444' kubectl get service/us-regatta-external-0 -o 'jsonpath={.spec.type} {.spec.ports[0].port}'" ])

/// The page's commands, for one busy machine. What it keeps in /tmp is in the scratch directory.
let private commands (scratch: TempDirectory) heading =
    let forOneMachine =
        Regex.Match(File.ReadAllText(Path.Combine(Build.repository, page)), "`(--set antiAffinity=.*?)`").Groups[1].Value
    // For the commands that run in pods, and against elections because the machine is busy.
    let longTimeoutFlags =
        "--set 'env[0].name=REGATTA_TIMEOUT,env[0].value=60s,env[1].name=REGATTA_RAFT_ELECTION_TIMEOUT,env[1].value=3s'"

    [ for line in Page.commands page heading do
          let line = line.Replace("/tmp/", scratch.Path + "/")
          if line.StartsWith "helm install" then $"{line} {forOneMachine} {longTimeoutFlags}" else line ]

/// As `inCluster`, with `regatta`, the packages, and the image's archive as $image.
let private withPods (scratch: TempDirectory) (programs: string list) (lines: string list) =
    Machine.needsRoot "a site of the Helm chart"

    for name in [ "kubelet"; "kube-controller-manager"; "kube-scheduler"; "coredns"; "containerd"; "catatonit" ] @ programs do
        Machine.needsCommand "a site of the Helm chart" name

    copyPackages scratch

    inCluster
        scratch
        [ $"image=$(echo {scratch.Path}/packages/regatta-*-image.tar)"
          $"regatta() {{ XDG_CONFIG_HOME={scratch.Path} {Build.regatta} \"$@\"; }}"
          yield! lines ]

let private site =
    testCase "the Helm chart's pods found a site on Kubernetes, grow, shrink and replace a lost volume" (fun () ->
        use scratch = new TempDirectory()
        let certificate = scratch.PathOf "regatta-certs/regatta.crt"

        withPods
            scratch
            []
            [ "start_apiserver"
              "start_machine $image"
              yield! commands scratch "One site"
              // The page's certificate is for the name that the chart tells clients.
              @"name=$(helm get notes regatta | sed -n 's/.* connect to \(.*\):8443.*/\1/p')"
              $"openssl x509 -noout -in {certificate} -checkhost $name | grep 'does match'"
              "remove_pods" ])

let private regions =
    testCase "the Helm chart's sites in three clusters pass the checklist, and a pod's files stay current through a failover" (fun () ->
        use scratch = new TempDirectory()

        let podReads (value: int) =
            $"eventually sh -c 'kubectl --context asia exec deployment/web -c web -- cat /config/limit | grep -x {value}'"

        let refuses (account: string) (audience: string) (reason: string) =
            [ $"kubectl --context asia create token {account} --audience {audience} > token"
              $"regatta sync refused --once -t flags --context asia --token-file token 2>&1 | grep '{reason}'" ]

        withPods
            scratch
            [ "kube-proxy"; "nft"; "rclone"; "curl" ]
            [ $". {testDirectory}/regions.sh"
              "start_regions $image"
              $"start_object_store {scratch.Path}/s3.env"
              for line in commands scratch "Several regions" do
                  // Three kinds of site: a load balancer for each node, one for all nodes, and a single node.
                  if line.StartsWith "helm install us" then line + " --set 'externalAccess.hosts={all.us.example.com}'"
                  elif line.StartsWith "helm install asia" then line + " --set 'replicas=1,externalAccess.hosts={n0.asia.example.com}'"
                  else line
              // The failover proves something only if a cluster cannot resolve the pods of another.
              "foreign='--endpoints us-regatta-0.us-regatta-nodes.default.svc:8443 --timeout 10s'"
              "kubectl --context asia exec asia-regatta-0 -- /app/regatta kv get greeting $foreign 2>&1 | grep 'name lookup'"
              "scrape us | grep ^regatta_ready"
              "grep Access.Grant $cluster/eu/volumes/*/audit.log"
              yield! commands scratch "Give a pod its files"
              podReads 200
              yield! refuses "default" "regatta.example.com" "serviceaccount:default:default"
              yield! refuses "web" "other.example.com" "issued for a client other than"
              for line in commands scratch "Rehearse the loss of a region" do
                  // A lost region does not even refuse connections.
                  if line.EndsWith "--replicas=0" then "disconnect eu"

                  if line.EndsWith "--replicas=3" then
                      "regatta kv put --context us -t flags@draft limit 300"
                      "regatta release start --context us flags --yes"
                      podReads 300
                      "reconnect"

                  line
              yield! commands scratch "Add a site with join tokens"
              "stop_regions" ])

let tests = testList "installation on Kubernetes" [ chartValues; labels; apiserver; upgrade; site; regions ]
