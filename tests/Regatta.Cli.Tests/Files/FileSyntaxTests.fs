/// Every command and the console judge a JSON or YAML file alike.
module FileSyntaxTests

open System.IO
open System.Text.Json
open Expecto
open Regatta.Cli.Running
open Regatta.Testing
open Regatta.Testing.Nodes
open Workspace

let private json =
    [ """{"a": "//,} /* ü */"}""", "valid"
      """{"a": 1,}""", "lenient"
      """{"a": {"b": 1, /* one */}}""", "lenient"
      """{"a": 1} // one""", "lenient"
      "\uFEFF// one\n{/* two */ \"a\": \"//,}\", // three\n} // four", "lenient"
      """{"a" /* here */: 1}""", "lenient"
      "{\"a\" // here\r: 1}", "lenient"
      """/**/{/**/"a"/**/:/**/{/**/"b"/***/:/*/*/1/**/,/**/}/**/,/**/"c"/**/:/**/true/**/}/**/""", "lenient"
      """{"a": "\"/*", "b\\" /* " */ : "*/"}""", "lenient"
      "{\"a\": 1} // one \u2028 line", "lenient"
      """{"a": 1,,}""", "invalid"
      """{"a": 1/**/2}""", "invalid"
      """{"a" /*/ : 1}""", "invalid"
      """{"a" / : 1}""", "invalid"
      """{"a": 1} /* open""", "invalid"
      """{"a": 1} {}""", "invalid"
      """{"a": 01}""", "invalid"
      "{'a': 1}", "invalid"
      "{,}", "invalid"
      "// nothing", "invalid"
      "", "invalid" ]

/// These are fit only for storing: a file whose entries become keys may have a byte order mark, but no list.
let private values =
    json
    @ [ "\uFEFF{\"a\": 1}", "lenient"; """{"a": [1,]}""", "lenient"; """{"a": [/**/1/**/,/**/[/**/]/**/]}""", "lenient" ]

/// Gives the cases that only a lenient parser accepts this verdict.
let private lenientAs (verdict: string) = List.map (fun (text: string, kind) -> text, (if kind = "lenient" then verdict else kind))

let private yaml =
    [ "a:\n  b: \"one\n  two\"\n  c: \"three\r\nfour\"\n  d: 'five\n  six'\n", "valid"
      "a:\n  b: \"one\n  two\"\n  c: d: e\n", "invalid"
      "a: \"open\nb: 1\n", "invalid"
      "a: \"\\UFFFFFFFF\"\n", "invalid"
      "a: 1\n\000\000", "invalid"
      "a: \"\027[0m\"\n", "invalid"
      "a: \"open\nb: \"closed\"\n", "invalid"
      "a: \"{{ $labels.pod }} is down\"\nb: Pod {{ $labels.pod }}\n", "valid"
      "a: \"{{ $labels.pod }} is down\"\nb: Pod {{ $labels.pod }}\nc: [\n", "invalid"
      "a: [1\nb: |\n  {{ $labels.pod }}\n", "invalid"
      "{{- if .Values.on }}\na: 1\n{{- end }}\n", "template"
      "name: {{ .Release.Name }}-web\n", "template"
      "name: \"{{ include \"name\" . }}\"\n", "template"
      "{% if on %}\na: 1\n{% endif %}\n", "template" ]

let private commands =
    oneSite "apply gives one verdict for a file in a directory and for the file alone" (fun shell ->
        for extension, cases in [ "json", lenientAs "invalid" json; "jsonc", lenientAs "valid" json; "yaml", yaml ] do
            for text, expected in cases do
                shell.Write [ $"{extension}/a.{extension}", text ]
                let result = shell.Run $"apply ~/{extension} --dry-run"
                Expect.equal result.Code (if expected = "invalid" then ExitCode.Usage else ExitCode.Ok) (text + result.Errors)
                Expect.equal (result.Errors.Contains "storing templates") (expected = "template") text
                let alone = shell.Run $"apply ~/{extension}/a.{extension} --dry-run"
                Expect.equal alone.Code (if expected = "valid" then ExitCode.Ok else ExitCode.Usage) (text + alone.Errors)

        shell.Write [ "quoted.yaml", fst yaml.Head ]
        shell.Do "apply ~/quoted.yaml -y"
        Expect.equal shell.Keys "a/b=one two a/c=three four a/d=five six" "the values in quotes")

let private optIn =
    oneSite "apply names the ways to allow lenient JSON, and does not check a value again" (fun shell ->
        for text, _ in List.filter (snd >> (=) "lenient") values do
            shell.Write [ "in/a.json", text ]
            shell.ExpectFailure(ExitCode.Usage, "apply ~/in -y", "rename it to .jsonc or add --lenient-json")
            shell.Do "apply ~/in -y --lenient-json"
            shell.Write [ "in/other", text ]
            shell.Do "apply ~/in -y"

        shell.Write [ "in/a.json", "{" ]
        shell.ExpectFailure(ExitCode.Usage, "apply ~/in -y --lenient-json", "unexpected end")
        shell.Write [ "in/a.json", "{} {}" ]
        shell.ExpectFailure(ExitCode.Usage, "apply ~/in -y", "text after the end"))

/// A string with a letter in Latin-1.
let private invalidUtf8 = [| 0x22uy; 0xFCuy; 0x22uy |]

let private encoding =
    oneSite "apply refuses YAML and JSON that is not UTF-8" (fun shell ->
        for extension in [ "yaml"; "json"; "jsonc" ] do
            shell.Write [ $"{extension}/a.{extension}", "" ]
            File.WriteAllBytes(shell.Path $"{extension}/a.{extension}", invalidUtf8)
            shell.ExpectFailure(ExitCode.Usage, $"apply ~/{extension} -y", "invalid UTF-8")
            shell.ExpectFailure(ExitCode.Usage, $"apply ~/{extension} -y --lenient-json", "invalid UTF-8"))

let private guard =
    oneSite "the schema of a staged table gives the same verdicts" (fun shell ->
        let rings = "rings: [{name: canary, sites: [default], bake: 1h}, {name: world, bake: 1h}]"
        shell.Write [ "plan.yaml", rings + "\nguards: {schemas: {a: schema.json}}" ]
        shell.Write [ "schema.json", """{/* one */ "required" /* two */ : ["a",]}""" ]
        shell.Do "release init default --plan ~/plan.yaml"

        for text, expected in lenientAs "invalid" values do
            shell.Write [ "value", text ]
            shell.Do "kv put a @~/value -t default@draft"
            let result = shell.Run "release start default --dry-run"
            Expect.equal (result.Errors.Contains "not valid JSON") (expected = "invalid") (text + result.Errors)
            Expect.equal (result.Errors.Contains "end the key in .jsonc") (List.contains (text, "lenient") values) (text + result.Errors)

        File.WriteAllBytes(shell.Path "value", invalidUtf8)
        shell.Do "kv del a -t default@draft"
        shell.Do "kv put a.jsonc @~/value -t default@draft"
        Expect.stringContains (shell.Run "release start default --dry-run").Errors "not UTF-8 text" "a lenient key")

let private console =
    testCase "the console gives the same verdicts, and keeps comments when it formats" (fun () ->
        Machine.needsCommand "the console's syntax checks" "node"
        use scratch = new TempDirectory()
        let shell = Shell(scratch.Path, "")
        let source (name: string) = name, File.ReadAllText(Path.Join(Build.repository, "src/Regatta.WebConsole/wwwroot", name))
        shell.Write [ source "syntax.js"; source "vendor/codemirror.js"; "package.json", """{"type": "module"}""" ]

        let each (texts: string list) (expression: string) =
            let results = $"{JsonSerializer.Serialize texts}.map(text => {expression})"
            shell.Write [ "run.js", $"import * as syntax from './syntax.js'; process.stdout.write({results}.join('|'))" ]
            List.zip texts (List.ofArray ((Machine.runOrFail "node" [ shell.Path "run.js" ]).Split '|'))

        for check, expected in [ "jsonProblems", lenientAs "invalid" values; "jsoncProblems", lenientAs "valid" values ] do
            let verdict = $"syntax.{check}(text.replace('\\uFEFF', ''), text[0] === '\\uFEFF').length ? 'invalid' : 'valid'"
            Expect.equal (each (List.map fst values) verdict) expected check

        let standard = "{ try { JSON.parse(text); return 'valid' } catch { return 'invalid' } }"
        Expect.equal (each (List.map fst values) standard) (lenientAs "invalid" values) "Node.js's own parser"
        let verdict = "syntax.isTemplate(text) ? 'template' : syntax.yamlProblems(text).length ? 'invalid' : 'valid'"
        Expect.equal (each (List.map fst yaml) verdict) yaml "YAML"

        let formats =
            [ "{\"a\":9007199254740993, // b, c\n\"d\":[],}\n", "{\n  \"a\": 9007199254740993, // b, c\n  \"d\": [],\n}\n"
              "{\"a\" /* b */ :1}", "{\n  \"a\" /* b */: 1\n}" ]

        Expect.equal (each (List.map fst formats) "syntax.indented(text)") formats "formatting")

let all = testList "file syntax" [ commands; optIn; encoding; Tier.medium guard; Tier.medium console ]
