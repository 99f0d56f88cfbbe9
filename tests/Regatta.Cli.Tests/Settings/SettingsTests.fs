module SettingsTests

open System
open System.Collections.Generic
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Cli.Running
open Regatta.Cli.Settings
open Regatta.Node.Options
open Regatta.Storage.DataDirectory

let private environment (pairs: (string * string) list) =
    let variables = Dictionary<string, string>()

    for name, value in pairs do
        variables[name] <- value

    EnvironmentSettings.Read variables

let private flags (pairs: (string * string) list) =
    SettingsLayer([| for name, value in pairs -> RawNodeSetting(name, value, "flag --" + name) |], [||])

let private yaml (lines: string list) = NodeConfigFileReader.Parse("node.yaml", String.concat "\n" lines)
let private json (text: string) = NodeConfigFileReader.Parse("node.json", text)

let private settingsOf (layer: SettingsLayer) = [ for setting in layer.Settings -> setting.Name, setting.Text ]

let private resolve (layers: SettingsLayer list) = EffectiveSettings.Resolve(NodeOptions(), Array.ofList layers)

let private expectError (part: string) (layer: SettingsLayer) =
    Expect.exists layer.Errors (fun error -> error.Contains part) $"%A{List.ofSeq layer.Errors} should say {part}"

let private dataDir = flags [ "data-dir", "/somewhere" ]

let private precedence =
    testList
        "Of several sources"
        [ testCase "flags override the environment, the environment the file, and the file the defaults" (fun () ->
              let file = yaml [ "raft.node-id: 2"; "log-level: WARN"; "site-name: f" ]
              let variables = environment [ "REGATTA_RAFT_NODE_ID", "3"; "REGATTA_LOG_LEVEL", "ERROR" ]
              let settings = resolve [ file; variables; flags [ "raft.node-id", "4"; "data-dir", "/d" ] ]
              Expect.isEmpty settings.Errors "errors"
              Expect.equal settings.Options.RaftNodeId 4L "flag"
              Expect.equal settings.Options.LogLevel Microsoft.Extensions.Logging.LogLevel.Error "environment"
              Expect.equal settings.Options.ClusterName "f" "file"
              Expect.equal settings.Options.MaxOpenIterations 64L "default"
              Expect.equal (settings.GetSource "raft.node-id") "flag --raft.node-id" "source: flag"
              Expect.equal (settings.GetSource "log-level") "environment variable REGATTA_LOG_LEVEL" "source: environment"
              Expect.equal (settings.GetSource "site-name") "node.yaml, line 3" "source: file"
              Expect.equal (settings.GetSource "limits.max-iterations") "default" "source: default")

          testCase "all are checked, also those that are overridden" (fun () ->
              let settings = resolve [ yaml [ "raft.node-id: many" ]; dataDir; flags [ "raft.node-id", "4" ] ]

              Expect.exists
                  settings.Errors
                  (fun error -> error.StartsWith "node.yaml, line 1: raft.node-id must be")
                  "names place and option")

          testCase "an empty value is refused in each, unless the option only adds something" (fun () ->
              let isRefused (name: string) (layer: SettingsLayer) =
                  (resolve [ dataDir; layer ]).Errors |> Seq.exists _.Contains($": {name} is empty")

              let accepted =
                  [ for option in OptionCatalog.All do
                        let name = option.Name
                        let variables = [ for variable in option.EnvironmentNames -> environment [ variable, "" ] ]
                        let sources = [ flags [ name, "" ]; yaml [ $"{name}: ''" ] ] @ variables
                        if not (List.forall (isRefused name) sources) then name ]

              let protections = Regex @"^(tls\.(?!join-ca)|backup\.|audit\.|webhook\.)|token|filename|auth|allowed|members|insecure"
              Expect.isEmpty (List.filter (fun (name: string) -> protections.IsMatch name) accepted) "protections that may be empty"
              Expect.contains accepted "etcd.listen" "a port that is not opened"
              Expect.isTrue (isRefused "rest.allowed-hosts" (yaml [ "rest.allowed-hosts: []" ])) "an empty list"
              let members = resolve [ dataDir; flags [ "raft.initial-members", "1=localhost:1,," ] ]
              Expect.stringContains members.Errors[0] "has an empty element" "two missing members")

          testCase "rules between options apply to the result" (fun () ->
              let settings = resolve [ yaml [ "limits.max-key-bytes: 2" ]; flags [ "limits.max-value-bytes", "8MiB" ]; dataDir ]
              Expect.exists settings.Errors (fun error -> error.Contains "limits.max-request-bytes must be at least") "limits contradict"
              Expect.exists (resolve []).Errors (fun error -> error.Contains "data-dir must be set") "data-dir") ]

let private files =
    testList
        "A configuration file"
        [ testCase "has options under their full names or nested, in YAML and in JSON alike" (fun () ->
              let expected =
                  [ "data-dir", "/d"
                    "api.address", "http://127.0.0.1:1"
                    "api.default-deadline", "2s"
                    "tables.enabled", "false"
                    "tables.names", "a,b"
                    "raft.initial-members", "1=h:1,2=h:2" ]

              yaml
                  [ "# a comment"
                    "data-dir: /d"
                    "api:"
                    "  address: http://127.0.0.1:1"
                    "  default-deadline: 2s"
                    "tables.enabled: false"
                    "tables: {names: [a, b]}"
                    "raft.initial-members:"
                    "  1: h:1"
                    "  2: h:2" ]
              |> fun layer -> Expect.equal (settingsOf layer, List.ofSeq layer.Errors) (expected, []) "YAML"

              json
                  """{"data-dir": "/d", "api": {"address": "http://127.0.0.1:1", "default-deadline": "2s"}, "tables.enabled": false,
                      "tables": {"names": ["a", "b"]}, "raft": {"initial-members": {"1": "h:1", "2": "h:2"}}}"""
              |> fun layer -> Expect.equal (settingsOf layer, List.ofSeq layer.Errors) (expected, []) "JSON")

          testCase "from docs/how-to/services.md is valid for a node of a site of three" (fun () ->
              let rec repository (directory: DirectoryInfo) =
                  if File.Exists(Path.Combine(directory.FullName, "Regatta.sln")) then
                      directory.FullName
                  else
                      repository (nonNull directory.Parent)

              let text =
                  File.ReadAllText(Path.Combine(repository (DirectoryInfo AppContext.BaseDirectory), "docs", "how-to", "services.md"))

              let examples = Regex.Matches(text, "```yaml\n(.*?)```", RegexOptions.Singleline)
              let examples = [ for example in examples -> example.Groups[1].Value ]
              Expect.hasLength examples 3 "a node of the leader site, what replaces its tables at a follower site, and further options"
              let tables = "tables.names: [default]\n"

              for role, changed in [ NodeRole.Leader, tables + examples[2]; NodeRole.Follower, examples[1] ] do
                  let file = NodeConfigFileReader.Parse("node.yaml", examples.Head.Replace(tables, changed))
                  let settings = EffectiveSettings.Resolve(NodeOptions(Role = role), [| file |])
                  Expect.isEmpty settings.Errors $"%A{List.ofSeq settings.Errors}"
                  Expect.hasLength settings.Options.Members 3 "nodes")

          testCase "may be empty" (fun () -> Expect.equal (settingsOf (yaml []), settingsOf (json "{}")) ([], []) "nothing")

          testCase "with an unknown key is refused, and the nearest key is named" (fun () ->
              expectError
                  "node.yaml, line 2: api.adress is not an option; did you mean api.address?"
                  (yaml [ "log-level: INFO"; "api.adress: x" ])

              expectError "api.adress is not an option; did you mean api.address?" (yaml [ "api:"; "  adress: x" ])
              expectError "apo is not an option" (yaml [ "apo:"; "  address: x" ])

              expectError
                  "node.json, line 1: raft.nodeid is not an option; did you mean raft.node-id?"
                  (json """{"raft": {"nodeid": 1}}"""))

          testCase "that gives an option twice, or without a value, or of the wrong shape, is refused" (fun () ->
              expectError
                  "already given in node.yaml, line 1"
                  (yaml [ "api.address: http://127.0.0.1:1"; "api:"; "  address: http://127.0.0.1:2" ])

              expectError "node.yaml, line 2" (yaml [ "data-dir: a"; "data-dir: b" ])
              expectError "invalid JSON" (json """{"data-dir": "a", "data-dir": "b"}""")
              expectError "half a surrogate" (json """{"data-dir": "\ud800"}""")
              expectError "half a surrogate" (json """{"\ud800": "a"}""")
              expectError "data-dir must have one value" (yaml [ "data-dir:" ])
              expectError "data-dir must have one value" (yaml [ "data-dir: [a]" ])
              expectError "data-dir must have one value" (yaml [ "data-dir: {a: b}" ])
              expectError "tables.names must have a value, or a list" (yaml [ "tables.names: [[a]]" ])
              expectError "tables.names must have a value, or a list" (yaml [ "tables.names: ['a,b']" ]))

          testCase "that is not YAML or JSON is refused with the line" (fun () ->
              expectError "node.yaml, line 2" (yaml [ "data-dir: a"; "  b: [" ])
              expectError "node.json, line 2" (json "{\n,")
              expectError "must be a map" (yaml [ "- a" ])
              expectError "must end in .yaml" (NodeConfigFileReader.Parse("node.toml", ""))
              expectError "cannot be read" (NodeConfigFileReader.Read "/nowhere/node.yaml")) ]

let private variables =
    testList
        "The environment"
        [ testCase "has every option under its name, in upper case" (fun () ->
              for option in OptionCatalog.All do
                  let name = "REGATTA_" + option.Name.ToUpperInvariant().Replace('.', '_').Replace('-', '_')
                  Expect.equal (settingsOf (environment [ name, "x" ])) [ option.Name, "x" ] name)

          testCase "with an unknown REGATTA_ variable is refused, and the nearest one is named" (fun () ->
              expectError
                  "REGATTA_API_ADRESS is not an option; did you mean REGATTA_API_ADDRESS?"
                  (environment [ "REGATTA_API_ADRESS", "x" ])

              let layer = environment [ "REGATTA_", "x"; "REGATTA_HOME", "x" ]
              let unknown = [ "environment variable REGATTA_ is not an option"; "environment variable REGATTA_HOME is not an option" ]
              Expect.sequenceEqual layer.Errors unknown "nothing is near")

          testCase "may have variables for clients, those that Kubernetes sets, and those of other programs" (fun () ->
              let layer =
                  environment
                      [ "REGATTA_ENDPOINTS", "h:1"
                        "REGATTA_TABLE", "t"
                        "REGATTA_SERVICE_HOST", "10.0.0.1"
                        "REGATTA_SERVICE_PORT", "8443"
                        "REGATTA_SERVICE_PORT_GRPC", "8443"
                        "REGATTA_PORT", "tcp://10.0.0.1:8443"
                        "REGATTA_PORT_8443_TCP", "tcp://10.0.0.1:8443"
                        "REGATTA_PORT_8443_TCP_ADDR", "10.0.0.1"
                        "REGATTA_LEADER_SERVICE_HOST", "10.0.0.2"
                        "REGATTA_LEADER_PORT_8443_TCP_PROTO", "tcp"
                        "PATH", "/bin" ]

              Expect.equal (settingsOf layer, List.ofSeq layer.Errors) ([], []) "nothing read, nothing refused") ]

let private printing =
    testList
        "--print-config"
        [ testCase "prints a file that leads to the same options" (fun () ->
              let settings =
                  resolve
                      [ yaml [ "raft.initial-members: {1: 'localhost:1'}"; "node-name: 'a # b: \"c\"'"; "tables.names: [a, b]" ]
                        environment [ "REGATTA_LIMITS_MAX_VALUE_BYTES", "1MiB" ]
                        flags [ "data-dir", "/with blank/d"; "api.address", "http://[::1]:0" ] ]

              Expect.isEmpty settings.Errors "errors"
              let again = resolve [ NodeConfigFileReader.Parse("again.yaml", ConfigPrinter.Print settings) ]
              Expect.isEmpty again.Errors "errors of the printed file"

              Expect.equal
                  (List.ofSeq (OptionCatalog.GetEffectiveValues again.Options))
                  (List.ofSeq (OptionCatalog.GetEffectiveValues settings.Options))
                  "options")

          testCase "prints the source of each value and never a secret" (fun () ->
              let settings = resolve [ dataDir; environment [ "REGATTA_TABLES_TOKEN", "s3cret" ] ]
              let text = ConfigPrinter.Print settings
              Expect.stringContains text "data-dir: /somewhere  # flag --data-dir\n" "flag"
              Expect.stringContains text "log-level: INFO  # default\n" "default"
              Expect.stringContains text "# tables.token: " "masked, and not read back"
              Expect.isFalse (text.Contains "s3cret") "the secret")

          taskCase "runs the leader command without starting a node" (fun () ->
              task {
                  let! result =
                      Run.withSetup
                          { Run.defaultSetup with Environment = [ "REGATTA_LOG_LEVEL", "WARN" ] }
                          [ "leader"; "--print-config"; "--data-dir"; "/d"; "--tables.enabled" ]

                  Expect.equal result.Code ExitCode.Ok "exit code"
                  Expect.stringContains result.Output "log-level: WARN  # environment variable REGATTA_LOG_LEVEL\n" "environment"
                  Expect.stringContains result.Output "tables.enabled: true  # flag --tables.enabled\n" "a flag alone is true"
              })

          taskCase "reports errors, too" (fun () ->
              task {
                  let! result = Run.regatta [ "leader"; "--print-config"; "--raft.node-id=x" ]
                  Expect.equal result.Code ExitCode.Usage "exit code"
                  Expect.stringContains result.Errors "regatta: flag --raft.node-id: raft.node-id must be a whole number" "the error"
                  Expect.stringContains result.Output "raft.node-id: 1  # default\n" "what would be in effect"
              })

          taskCase "reads the file of --config, which overrides REGATTA_CONFIG" (fun () ->
              task {
                  let directory = Directory.CreateTempSubdirectory "regatta-cli-"

                  try
                      let write (name: string) (text: string) =
                          let path = Path.Combine(directory.FullName, name)
                          File.WriteAllText(path, text)
                          path

                      let firstFile = write "one.yaml" "site-name: one\ndata-dir: /d\n"
                      let two = write "two.json" """{"site-name": "two", "data-dir": "/d"}"""
                      let setup = { Run.defaultSetup with Environment = [ "REGATTA_CONFIG", firstFile ] }
                      let! fromEnvironment = Run.withSetup setup [ "leader"; "--print-config" ]
                      Expect.stringContains fromEnvironment.Output $"site-name: one  # {firstFile}, line 1\n" "REGATTA_CONFIG"
                      let! fromFlag = Run.withSetup setup [ "leader"; "--print-config"; "--config"; two ]
                      Expect.stringContains fromFlag.Output $"site-name: two  # {two}, line 1\n" "--config"
                  finally
                      directory.Delete true
              }) ]

let private sourcesOf (layer: SettingsLayer) = [ for setting in layer.GoSettings -> setting.Source ]

let private ofGoRegatta =
    let missing = List.ofSeq GoRegattaSettings.Replacements.Keys

    testList
        "A setting of Go Regatta"
        [ testCase "is either an option or has a replacement" (fun () ->
              Expect.all GoRegattaSettings.Supported (fun name -> not (isNull (OptionCatalog.Find name))) "options"
              Expect.all missing (fun name -> isNull (OptionCatalog.Find name)) "no options")

          testCase "that is missing here is found in every variable, and in a file in every spelling" (fun () ->
              for name in missing do
                  let upper = name.ToUpperInvariant()

                  for variable in [ upper; "REGATTA_" + upper.Replace('.', '_').Replace('-', '_') ] do
                      let layer = environment [ variable, "x" ]
                      Expect.equal (sourcesOf layer, layer.Errors.Count) ([ $"environment variable {variable}" ], 0) variable

                  for line in [ $"{name}: x"; $"{upper}: [x]"; upper.Replace(".", ":\n  ") + ": x" ] do
                      let layer = yaml [ line ]
                      Expect.stringEnds (List.exactlyOne (sourcesOf layer)) $": {name}" line
                      Expect.isEmpty layer.Errors line)

          testCase "in an empty variable is an error only if it exists here" (fun () ->
              let settings = resolve [ environment [ "TABLES.TOKEN", ""; "API.ALLOWED-CN", "" ]; dataDir ]
              Expect.stringContains (Seq.exactlyOne settings.Errors) "TABLES.TOKEN: tables.token is empty" "the token")

          taskCase "that is missing here is listed with all others in one error, without its value" (fun () ->
              task {
                  let flags =
                      [ "--dev-mode"; "--api.allowed-cn="; "--api.stream-workers"; "-1" ] @ [ for name in missing -> $"--{name}=s3cret" ]

                  let setup = { Run.defaultSetup with Environment = [ "MAINTENANCE.TOKEN", "s3cret" ] }

                  for role in [ "leader"; "follower" ] do
                      let! result = Run.withSetup setup (role :: "--data-dir=/d" :: flags)

                      Expect.equal
                          (result.Code, Regex.Count(result.Errors, "^regatta: ", RegexOptions.Multiline))
                          (ExitCode.Usage, 1)
                          result.Errors

                      Expect.stringContains result.Errors "environment variable MAINTENANCE.TOKEN: use tables.token" "the variable"
                      Expect.isFalse (result.Errors.Contains "s3cret") "the value"

                      for name in missing do
                          Expect.stringContains result.Errors $"flag --{name}: {GoRegattaSettings.Replacements[name]}" name
              })

          testCase "that requires certificates there, but not here, is refused unless tls.cert is set" (fun () ->
              for port in [ "api"; "replication" ] do
                  let goStyle = flags [ $"{port}.ca-filename", "ca.crt"; $"{port}.client-cert-auth", "false" ]
                  Expect.stringContains (resolve [ dataDir; goStyle ]).Errors[0] $"{port}.client-cert-auth=false with" port
                  let ours = flags [ "tls.cert", "c"; "tls.key", "k"; "tls.ca", "ca" ]
                  Expect.isEmpty (resolve [ dataDir; goStyle; ours ]).Errors port)

          taskCase "in a file that Go Regatta would find by itself is refused, unless --config is given" (fun () ->
              Launched.withTempDirectory (fun home ->
                  task {
                      let directory = Directory.CreateDirectory(Path.Combine(home, ".regatta")).FullName
                      let setup = { Run.defaultSetup with Environment = [ "HOME", home ] }
                      let start more = Run.withSetup setup ([ "leader"; "--print-config"; "--data-dir=/d" ] @ more)

                      for name, text, error in
                          [ "config.yaml", "tables:\n  token: x", Some "config.yaml: Go Regatta reads this file"
                            "config.json", """{"maintenance": {"token": "x"}}""", Some "maintenance.token: use tables.token"
                            "config.toml", "[api]\nallowed-cn = 'x'", Some "api.allowed-cn: grant rights"
                            "config.yaml", "maintenance:\n  token: x\n---\n", Some "maintenance.token: use tables.token"
                            "config.yaml", "x: &x\n  token: x\nmaintenance:\n  <<: *x", Some "maintenance.token: use tables.token"
                            "config.env", "TABLES.TOKEN=x", Some "config.env: Go Regatta reads this file"
                            "config.json", """{"of": "another program"}""", None ] do
                          let path = Path.Combine(directory, name)
                          File.WriteAllText(path, text)
                          let! found = start []
                          Expect.equal found.Code (if error.IsSome then ExitCode.Usage else ExitCode.Ok) text
                          error |> Option.iter (fun part -> Expect.stringContains found.Errors part text)
                          let! skipped = start [ "--config"; "" ]
                          Expect.equal skipped.Code ExitCode.Ok skipped.Errors
                          File.Delete path
                  })) ]

let private asTyped =
    testList
        "As people type them"
        [ testCase "options with several values take a list, and a section may be empty" (fun () ->
              for ports in [ [ "    - 2379=default"; "    - 2381=policies" ]; [ "    2379: default"; "    2381: policies" ] ] do
                  let file =
                      yaml ([ "tls:"; "  # cert: node.crt"; "replication.leader-address: [http://a:1]"; "etcd:"; "  listen:" ] @ ports)

                  Expect.isEmpty file.Errors "errors"

                  Expect.equal
                      (settingsOf file)
                      [ "replication.leader-address", "http://a:1"; "etcd.listen", "2379=default,2381=policies" ]
                      "settings")

          testCase "an error names the line of its cause" (fun () ->
              yaml [ "site-name: us"; "data-dir: d"; ""; "api:"; "\taddress: x" ]
              |> expectError "line 5: invalid YAML: the line is indented with a tab"

              yaml [ "site-name: us"; ""; "\tdata-dir: d" ] |> expectError "line 3: invalid YAML: the line is indented with a tab"
              yaml [ "site-name: us"; "data-dir: *other" ] |> expectError "line 2: invalid YAML: The anchor"
              yaml [ "site-name: us"; "data-dir: !env DATA" ] |> expectError "line 2: the YAML tag !env is not supported"
              yaml [ "site-name: us"; "DATA-DIR: d" ] |> expectError "line 2: DATA-DIR is not an option; did you mean data-dir?"
              json "{\n\"api\": {\n\"adress\": 1}}" |> expectError "node.json, line 3: api.adress is not an option"
              json "{\"insecure\": true,\n\"insecure\": false}" |> expectError "line 2: invalid JSON: duplicate field name")

          testCase "aliases that expand a short file to a billion values are refused" (fun () ->
              let level number = $"""a{number}: &a{number} [{String.replicate 10 $"*a{number - 1},"}]"""
              yaml ("a0: &a0 x" :: List.map level [ 1..9 ]) |> expectError "the YAML aliases (*name) expand to too much")

          for variable, value, reason in
              [ "DATA_DIR", "\"/data\"", "data-dir has quotes around it"
                "DATA_DIR", "/data\r", "data-dir ends with a carriage return"
                "DATA_DIR", " /data", "data-dir begins or ends with a space"
                "DATA_DIR", "/data # the volume", "ends with a comment"
                "DATA_DIR", "~/data", "data-dir begins with ~"
                "DATA_DIR", "$HOME/data", "data-dir has a variable that was not expanded"
                "DATA_DIR", "/donn\uFFFDes", "data-dir is not UTF-8"
                "BACKUP_STORAGE", "'s3://bucket'", "backup.storage has quotes around it"
                "TLS_CA", "/etc/$(POD_NAME)/ca.crt", "tls.ca has a variable"
                "TABLES_TOKEN", "\"secret\"", "tables.token has quotes around it"
                "TABLES_TOKEN", "${TOKEN}", "tables.token has a variable that was not expanded"
                "SITE_NAME", "shop-$(SHOP)", "site-name has a variable that was not expanded"
                "RAFT_NODE_ID", "2\r", "raft.node-id ends with a carriage return"
                "SITE_NAME", "eu\t", "site-name has the invisible character U+0009"
                "SITE_NAME", "eu,us", "site-name must have at most 300 characters, without commas" ] do
              testCase $"a variable is refused: {reason}" (fun () ->
                  let errors = (resolve [ environment [ $"REGATTA_{variable}", value ]; dataDir ]).Errors
                  Expect.stringContains (Seq.exactlyOne errors) reason "the error") ]

let all = testList "settings" [ asTyped; precedence; files; variables; printing; ofGoRegatta ]
