/// What the guards allow in a release or a hotfix.
module Regatta.Scenario.Tests.Releases.GuardTests

open System.Threading
open Expecto
open Regatta.Protocol.V1Ext
open Regatta.Server
open Regatta.Server.Features.Releases.Guards
open Regatta.Testing
open Regatta.Testing.Sites

let private violations (plan: ReleasePlan) (keys: int64, size: int64) (changes: ValueChange list) =
    ReleaseGuardChecks.FindViolationsAsync(
        plan,
        Array.ofList changes,
        struct (keys, size),
        PlanRuleTests.inlineSchemas (),
        CancellationToken.None
    )
    |> ReleaseGuardChecks.TruncateListAsync
    |> _.Result

/// An empty text expects no violation.
let private expectViolation (text: string) (actual: string array) =
    if text = "" then
        Expect.isEmpty actual $"%A{actual}"
    else
        Expect.stringContains (Array.exactlyOne actual) text "the violation"

let private valueOfSize length = bytes (String.replicate length "x")
let private grown before after = ValueChange(Key = bytes "k", Before = valueOfSize before, After = valueOfSize after)
let private added length = ValueChange(Key = bytes "k", After = valueOfSize (length - 1))
let private deleted = ValueChange(Key = bytes "kill/a", Before = valueOfSize 1)
let private limits = ReleasePlan(Guards = ReleaseGuards(MaxGrowthPercent = 50u, MaxDeletedPercent = 10u))

let private sizes =
    [ "a value may grow up to the limit", (10L, 10_000L), [ grown 1000 1500 ], ""
      "a value may not grow past the limit", (10L, 10_000L), [ grown 1000 1501 ], "'k' grows from 1000 to 1501 bytes"
      "a tiny value may grow by 64 bytes", (1L, 3L), [ grown 2 66 ], ""
      "a tiny value may not grow by 65 bytes", (1L, 3L), [ grown 2 67 ], "'k' grows"
      "a table may grow up to the limit", (10L, 10_000L), [ added 5000 ], ""
      "a table may not grow past the limit", (10L, 10_000L), [ added 5001 ], "the table grows from 10000 to 15001 bytes"
      "values that shrink make room for others", (10L, 10_000L), [ added 5001; grown 10 9 ], ""
      "a tiny table may grow by 4 KiB", (1L, 2L), [ added 4096 ], ""
      "an empty table may grow to any size", (0L, 0L), [ added 100_000 ], ""
      "keys may be deleted up to the limit", (10L, 100L), [ deleted ], ""
      "new keys do not make up for deleted ones", (9L, 100L), [ deleted; added 7 ], "deletes 1 of 9 keys" ]
    |> List.map (fun (name, table, changes, text) -> testCase name (fun () -> expectViolation text (violations limits table changes)))

let private schemaCase (name: string, schema: string, value: string, text: string) =
    testCase $"a schema {name}" (fun () ->
        [ ValueChange(Key = bytes "kill/b", After = bytes value); deleted; grown 1 10_000 ]
        |> violations (PlanRuleTests.withSchema schema) (2L, 10L)
        |> expectViolation text)

let private schemas =
    let tree = """{"properties": {"name": {"minLength": 1}, "child": {"$ref": "#"}}, "required": ["name"]}"""
    let closed = """{"additionalProperties": false, "patternProperties": {"^x": {"pattern": "^a+$"}}}"""
    let extended = """{"$ref": "#/$defs/a", "$defs": {"a": {"properties": {"a": true}}}, "unevaluatedProperties": false}"""
    let draft7 = """{"dependencies": {"a": ["b"]}, "$schema": "http://json-schema.org/draft-07/schema#"}"""
    let doubling = """{"items": {"allOf": [{"$ref": "#"}, {"$ref": "#"}]}}"""

    [ "accepts a recursive value", tree, """{"name": "a", "child": {"name": "b"}}""", ""
      "points to a blank field", tree, """{"name": "a", "child": {"name": ""}}""", "at /child/name: "
      "names a missing field", tree, "{}", "\"name\""
      "refuses an empty value", tree, "", "not valid JSON"
      "refuses a repeated field", tree, """{"name": "", "name": "a"}""", "not valid JSON"
      "refuses a very deep value", "true", String.replicate 100_000 "[", "not valid JSON"
      "accepts a matching pattern", closed, """{"x1": "aa"}""", ""
      "refuses a mismatched pattern", closed, """{"x1": "b"}""", "at /x1: "
      "refuses a newline after the end of a pattern", closed, """{"x1": "aa\n"}""", "at /x1: "
      "accepts dollar signs that are no anchors", """{"items": {"pattern": "^\\$[^$]$"}}""", """["$!"]""", ""
      "refuses a carriage return for a dot", """{"items": {"pattern": "^.+$"}}""", """["a\rb"]""", "at /0: "
      "accepts a newline for a dot with the flag s", """{"items": {"pattern": "^(?s:.+)$"}}""", """["a\nb"]""", ""
      "counts a no-break space as white space", """{"items": {"pattern": "^(\\S+|[^\\s]+|[\\S]+)$"}}""", """["a\u00a0b"]""", "at /0: "
      "accepts white space in classes", """{"items": {"pattern": "^\\s[\\s-a][\\S.]\\\\s[\\\\s]$"}}""", """["\ufeff-é\\ss"]""", ""
      "refuses a Turkish letter as a word character", """{"items": {"pattern": "^(\\w|[\\w]|[^\\W])$"}}""", """["İ"]""", "at /0: "
      "accepts word characters in classes", """{"items": {"pattern": "^\\w+\\W+[\\w-.][\\W]$"}}""", """["aZ_9İ^`[-/"]""", ""
      "counts combining marks for maxLength", """{"items": {"maxLength": 2}}""", """["e\u0301\u0301"]""", "at most 2"
      "counts code points for lengths", """{"items": {"minLength": 3, "maxLength": 3}}""", """["😀\r\n", 7]""", ""
      "refuses a short string", """{"items": {"minLength": 2}}""", """["😀"]""", "at least 2"
      "refuses an unknown field", closed, """{"y": 1}""", "at /y: the schema does not allow this"
      "counts referenced fields as evaluated", extended, """{"a": 1}""", ""
      "follows its declared draft", draft7, """{"a": 1}""", "does not match"
      "blames the branch, not its condition", """{"if": {"type": "string"}, "else": {"maximum": 3}}""", "4", "at most 3"
      "refuses a number that it cannot compare", """{"uniqueItems": true}""", "[1e999]", "cannot be checked"
      "accepts the largest exponent", """{"multipleOf": 0.01}""", "1E+999", ""
      "refuses an exponent that would fill the stack", """{"multipleOf": 0.01}""", "1e9999999", "an exponent beyond 999"
      "refuses an exponent that would overflow", """{"items": {"maximum": 3}}""", "[/* c */ 1e4294967296,]", "an exponent beyond 999"
      "refuses a very long number", """{"multipleOf": 7}""", String.replicate 1001 "7", "more than 1000 characters"
      "gives up on endless recursion", """{"allOf": [{"$ref": "#"}]}""", "1", "takes too long"
      "gives up on exponential recursion", doubling, String.replicate 60 "[" + String.replicate 60 "]", "takes too long" ]
    |> List.map schemaCase

let private leniency =
    [ "is refused by a strict plan", Some false, "kill/b", "end the key in .jsonc, or add `lenient-json: true` to the guards"
      "is refused with advice even if the key is long", Some false, "kill/" + String.replicate 500 "b", "to the guards"
      "is accepted in a .jsonc key", Some false, "kill/b.jsonc", ""
      "is accepted with lenient-json", Some true, "kill/b", ""
      "is accepted by a stored plan without the setting", None, "kill/b", "" ]
    |> List.map (fun (name, setting, key, text) ->
        testCase $"a trailing comma {name}" (fun () ->
            let plan = PlanRuleTests.withSchema "true"
            setting |> Option.iter (fun isLenient -> plan.Guards.LenientJson <- isLenient)
            [ ValueChange(Key = bytes key, After = bytes "[1,]") ] |> violations plan (0L, 0L) |> expectViolation text))

let private backtracking =
    let text = "\"" + String.replicate 100 "a" + "!\""

    [ "gives up on a backtracking pattern", """{"pattern": "^(a|aa)+$"}""", text, "takes too long"
      "gives up on a backtracking field name", """{"patternProperties": {"^(a|aa)+$": true}}""", "{" + text + ": 1}", "takes too long" ]
    |> List.map (schemaCase >> Tier.medium)

let private bounded =
    testCase "violations are few, short and printable" (fun () ->
        let change = ValueChange(grown 1 100, Key = bytes (String.replicate 1000 "\n"))
        let actual = violations limits (1000L, 1_000_000L) (List.replicate 1000 change)
        Expect.equal (actual.Length, Array.last actual) (21, "and more") "the list"
        Expect.all actual (fun text -> text.Length < 200 && not (text.Contains '\n')) "each violation")

let private hotfixes =
    let plan = PlanRuleTests.withSchema """{"type": "boolean"}"""

    [ "no keys", plan, [], "at least one key"
      "a repeated key", plan, [ "kill/a", "true"; "kill/a", "false" ], "twice"
      "a key outside hotfix-keys", plan, [ "kill/a", "true"; "b", "1" ], "'b' does not start with 'kill/'"
      "a value that breaks a schema", plan, [ "kill/a", "1" ], "does not match the schema"
      "no hotfix-keys in the plan", limits, [ "kill/a", "true" ], "allows no hotfixes" ]
    |> List.map (fun (name, plan, keys, text) ->
        testCase $"a hotfix with {name} is refused" (fun () ->
            let fixes = [| for key, value in keys -> Hotfix(Key = bytes key, Value = bytes value) |]

            try
                ReleaseGuardChecks
                    .CheckHotfixAsync(plan, fixes, PlanRuleTests.inlineSchemas (), CancellationToken.None)
                    .GetAwaiter()
                    .GetResult()

                failtest "it was accepted"
            with :? ServerException as e ->
                Expect.stringContains e.Message text "the error"))

let tests = testList "guards" (sizes @ schemas @ leniency @ backtracking @ hotfixes @ [ bounded ])
