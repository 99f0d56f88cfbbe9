using System.Runtime.InteropServices;
using System.Text;
using System.Text.Json;
using System.Text.RegularExpressions;
using System.Text.Unicode;
using Json.Schema;
using Regatta.Protocol;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>A JSON Schema that fetches nothing, and gives up early on the usual kinds of endless work. Not thread-safe.</summary>
/// <remarks>
/// JsonSchema.Net has no limits of its own. So each keyword that can recurse or backtrack is replaced by a <see cref="WorkLimiter"/>, which
/// counts the work and then runs the original. Other inputs can still end the process, so only a <see cref="SchemaWorker"/> uses this.
/// </remarks>
internal sealed class BoundedJsonSchema
{
    // Limits the number of $refs, because JsonSchema.Net resolves them recursively while parsing, before our work limits apply.
    private const int MaxReferences = 256;
    private const int MaxSchemaDepth = 32;

    // JsonSchema.Net writes out all digits of a number on the stack, and its exponents overflow.
    private const int MaxNumberLength = 1000;
    private const int MaxExponent = 999;

    private const int MaxEvaluationDepth = 500;
    private const int BaseStepBudget = 10_000;
    private const int StepBudgetPerByte = 2;

    // For values above this size, do not report where they violate the schema. To find the location, JsonSchema.Net would keep a result in
    // memory for every part of the value.
    private const int MaxValueBytesToExplain = 256 << 10;

    private static readonly TimeSpan RegexTimeout = TimeSpan.FromSeconds(1);
    private static readonly Dialect[] Dialects = [Dialect.Draft202012, Dialect.Draft201909, Dialect.Draft07, Dialect.Draft06];
    private static readonly EvaluationOptions DetailedOutput = new() { OutputFormat = OutputFormat.Hierarchical };

    // SchemaGuard decides whether a value may use this lenient syntax. Duplicate properties are refused, because an application might use
    // the one that was not validated.
    private static readonly JsonDocumentOptions ParseOptions =
        new() { CommentHandling = JsonCommentHandling.Skip, AllowTrailingCommas = true, AllowDuplicateProperties = false };

    private readonly JsonSchema _schema;
    private readonly WorkLimiter _limiter = new();

    /// <exception cref="FormatException">The schema is invalid or unsupported. The message says why.</exception>
    public BoundedJsonSchema(ReadOnlySpan<byte> text)
    {
        try
        {
            JsonElement root = JsonElement.Parse(JsonComments.Blank(text.ToArray()).Span, ParseOptions with { MaxDepth = MaxSchemaDepth });
            ThrowOnHugeNumber(root);
            if (CountReferences(root) > MaxReferences)
                throw new FormatException($"it uses $ref more than {MaxReferences} times; use fewer references");
            _schema = JsonSchema.Build(root, CreateIsolatedOptions(DialectOf(root)));
            ReplaceKeywords();
        }
        catch (Exception e) when (IsBadInput(e))
        {
            throw new FormatException(JsonErrorFormatter.Describe(e), e);
        }
    }

    /// <returns>Null if the value matches the schema. Otherwise a description of the problem, which can quote parts of the value.</returns>
    /// <exception cref="TimeoutException">The check has exceeded a limit.</exception>
    public string? Validate(ReadOnlyMemory<byte> value)
    {
        if (!Utf8.IsValid(value.Span))
            return "it is not UTF-8 text";
        try
        {
            ReadOnlySpan<byte> bom = Encoding.UTF8.Preamble;
            ReadOnlyMemory<byte> text = value.Span.StartsWith(bom) ? value[bom.Length..] : value;
            using JsonDocument json = JsonDocument.Parse(JsonComments.Blank(text), ParseOptions);
            ThrowOnHugeNumber(json.RootElement);
            if (Evaluate(json, EvaluationOptions.Default).IsValid)
                return null;
            if (value.Length > MaxValueBytesToExplain)
                return "the value is too large to locate the " + "mismatch";
            return Explain(Evaluate(json, DetailedOutput));
        }
        catch (JsonException e)
        {
            return $"it is not valid JSON: {JsonErrorFormatter.Describe(e)}";
        }
        catch (Exception e) when (IsBadInput(e))
        {
            return $"it cannot be checked: {e.Message}";
        }

        EvaluationResults Evaluate(JsonDocument json, EvaluationOptions options)
        {
            _limiter.StepsLeft = BaseStepBudget + (StepBudgetPerByte * (long)value.Length);
            return _schema.Evaluate(json.RootElement, options);
        }
    }

    // Treat almost any exception as bad input, because JsonSchema.Net passes on whatever the parsers for numbers, URIs, JSON pointers and
    // regular expressions throw.
    private static bool IsBadInput(Exception e) => e is not (TimeoutException or OutOfMemoryException);

    private static BuildOptions CreateIsolatedOptions(Dialect dialect) =>
        new() { Dialect = dialect, SchemaRegistry = new(), DialectRegistry = new() };

    private static Dialect DialectOf(JsonElement root)
    {
        if (root.ValueKind != JsonValueKind.Object || !root.TryGetProperty("$schema", out JsonElement id))
            return Dialects[0];
        return Array.Find(Dialects, dialect => dialect.Id == new Uri(id.ToString()))
            ?? throw new FormatException(
                "$schema must name draft 2020-12, 2019-09, 7 or 6 by its URI, such as https://json-schema.org/draft/2020-12/schema");
    }

    private static void ThrowOnHugeNumber(JsonElement root)
    {
        Utf8JsonReader json = new(
            JsonMarshal.GetRawUtf8Value(root),
            new JsonReaderOptions
            {
                CommentHandling = ParseOptions.CommentHandling,
                AllowTrailingCommas = ParseOptions.AllowTrailingCommas,
            });
        while (json.Read())
        {
            if (json.TokenType == JsonTokenType.Number && (json.ValueSpan.Length > MaxNumberLength || HasHugeExponent(json.ValueSpan)))
                throw new FormatException($"a number has more than {MaxNumberLength} characters, or an exponent beyond {MaxExponent}");
        }

        static bool HasHugeExponent(ReadOnlySpan<byte> number) => number.IndexOfAny("eE"u8) is >= 0 and int index
            && !(int.TryParse(number[(index + 1)..], out int exponent) && exponent is >= -MaxExponent and <= MaxExponent);
    }

    private static int CountReferences(JsonElement element) => element.ValueKind switch
    {
        JsonValueKind.Object =>
            element.EnumerateObject().Sum(static property => (property.NameEquals("$ref"u8) ? 1 : 0) + CountReferences(property.Value)),
        JsonValueKind.Array => element.EnumerateArray().Sum(CountReferences),
        _ => 0,
    };

    /// <summary>Skips <c>if</c> and <c>not</c> subschemas, whose failure is not an error.</summary>
    private static string Explain(EvaluationResults failed)
    {
        if (failed.Details?.Find(part => !part.IsValid
            && part.EvaluationPath.ToString()[failed.EvaluationPath.ToString().Length..] is not ("/if" or "/not")) is { } inner)
            return Explain(inner);
        string reason = failed.Errors?.FirstOrDefault(static error => error.Key.Length > 0).Value ?? "the schema does not allow this";
        return failed.InstanceLocation.SegmentCount == 0 ? reason : $"at {failed.InstanceLocation}: {reason}";
    }

    private static Regex PreparePattern(Regex pattern) =>
        new(EcmaScriptPattern.Translate(pattern.ToString()), pattern.Options & ~RegexOptions.Compiled, RegexTimeout);

    private void ReplaceKeywords()
    {
        StringLengthKeyword length = new();
        BuildOptions options = CreateIsolatedOptions(new Dialect(_limiter, length));
        HashSet<JsonSchemaNode> seen = [];
        Stack<JsonSchemaNode> pending = new([_schema.Root]);
        while (pending.TryPop(out JsonSchemaNode? node))
        {
            if (!seen.Add(node))
                continue;
            for (int i = 0; i < node.Keywords.Length; i++)
            {
                KeywordData keyword = node.Keywords[i];
                Array.ForEach(keyword.Subschemas, pending.Push);
                bool isLength = keyword.Handler.Name is "minLength" or "maxLength";
                if (!isLength && !PrepareAndCheckNeedsLimiter(keyword))
                    continue;
                string replacement = isLength ? length.Name : _limiter.Name;
                // Only JsonSchema.Net can construct a KeywordData, so get one by parsing a one-keyword schema.
                node.Keywords[i] = JsonSchema.FromText($$"""{"{{replacement}}": true}""", options).Root.Keywords[0];
                node.Keywords[i].Value = keyword;
            }
        }
    }

    /// <summary>Prepares a schema keyword's regular expressions, and throws if the keyword is an unsupported reference.</summary>
    /// <returns>True if the keyword can recurse or backtrack, and so needs a <c>WorkLimiter</c>.</returns>
    private static bool PrepareAndCheckNeedsLimiter(KeywordData keyword)
    {
        switch (keyword.Handler.Name)
        {
            case "$dynamicRef" or "$recursiveRef":
                throw new FormatException($"{keyword.Handler.Name} is not supported (use $ref instead)");
            // Also refuse references to the global meta-schemas. We limit a schema's work by modifying its keywords, and must not do that
            // to schemas that are shared.
            case "$ref" when keyword.Subschemas is not [var target] || SchemaRegistry.Global.Get(target.BaseUri) is not null:
                throw new FormatException(
                    $"the target of $ref '{keyword.RawValue}' is not in this schema, and other schemas are never fetched; "
                    + "correct the reference, or copy its target into this schema");
            case "$ref":
                return true;
            case "pattern":
                keyword.Value = PreparePattern((Regex)keyword.Value!);
                return true;
            case "patternProperties":
                keyword.Value = ((Dictionary<string, Regex>)keyword.Value!)
                    .ToDictionary(static entry => entry.Key, static entry => PreparePattern(entry.Value));
                return true;
            default:
                return false;
        }
    }

    /// <summary>Checks the step and depth limits, and then evaluates the keyword in <see cref="KeywordData.Value"/>.</summary>
    private sealed class WorkLimiter : IKeywordHandler
    {
        public string Name => "checkpoint";

        public long StepsLeft { get; set; }

        public object? ValidateKeywordValue(JsonElement value) => null;

        public void BuildSubschemas(KeywordData keyword, BuildContext context)
        {
        }

        public KeywordEvaluation Evaluate(KeywordData keyword, EvaluationContext context)
        {
            if (--StepsLeft < 0 || context.EvaluationPath.SegmentCount > MaxEvaluationDepth)
                throw new TimeoutException();
            KeywordData original = (KeywordData)keyword.Value!;
            return original.Handler.Evaluate(original, context);
        }
    }
}
