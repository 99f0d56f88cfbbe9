using System.Runtime.CompilerServices;
using System.Text;
using System.Text.Json;
using System.Text.RegularExpressions;
using Regatta.Protocol;
using YamlDotNet.Core;
using YamlDotNet.Core.Events;
using YamlDotNet.RepresentationModel;

namespace Regatta.Cli.Settings;

internal static partial class ConfigParser
{
    /// <exception cref="FormatException">
    /// The file extension is unknown, or the text is not valid in the format that the extension implies. The message gives the position of
    /// a syntax error.
    /// </exception>
    public static ConfigElement Read(string path, string text)
    {
        if (IsJson(path))
            return ReadJson(path, text);
        if (!IsYaml(path))
            throw new FormatException($"cannot tell the format of {path}: the file name must end in .yaml, .yml or .json");
        return ReadYaml(path, text);
    }

    public static bool IsJson(string path) => Path.GetExtension(path).ToUpperInvariant() is ".JSON" or ".JSONC";

    public static bool IsYaml(string path) => Path.GetExtension(path).ToUpperInvariant() is ".YAML" or ".YML";

    /// <summary>Comments and trailing commas are allowed, as in .NET's appsettings.json.</summary>
    /// <exception cref="FormatException">The text is not JSON; the message contains the position.</exception>
    public static JsonElement ParseJson(string path, string text, bool allowDuplicateKeys)
    {
        JsonDocumentOptions options = new()
        {
            CommentHandling = JsonCommentHandling.Skip,
            AllowTrailingCommas = true,
            AllowDuplicateProperties = allowDuplicateKeys,
        };
        try
        {
            return JsonElement.Parse(JsonComments.Blank(Encoding.UTF8.GetBytes(text)).Span, options);
        }
        catch (JsonException e)
        {
            string location = e.LineNumber is { } line ? $"{path}, line {line + 1}" : path;
            throw new FormatException($"{location}: invalid JSON: {JsonErrorFormatter.GetReason(e)}", e);
        }
    }

    private static ConfigElement ReadJson(string path, string text)
    {
        try
        {
            return FromJson(path, ParseJson(path, text, allowDuplicateKeys: false));
        }
        catch (InvalidOperationException e)
        {
            throw new FormatException($"{path}: invalid JSON: a string has half a surrogate pair; check its \\u escapes", e);
        }
    }

    private static ConfigElement FromJson(string location, JsonElement element) => element.ValueKind switch
    {
        JsonValueKind.Object => new ConfigMap(
            location, [.. element.EnumerateObject().Select(entry => KeyValuePair.Create(entry.Name, FromJson(location, entry.Value)))]),
        JsonValueKind.Array => new ConfigList(location, [.. element.EnumerateArray().Select(item => FromJson(location, item))]),
        JsonValueKind.String => new ConfigScalar(location, element.GetString()),
        JsonValueKind.Null => new ConfigScalar(location, null),
        _ => new ConfigScalar(location, element.GetRawText()),
    };

    /// <exception cref="FormatException">The text is not YAML; the message contains the position.</exception>
    public static ConfigElement ReadYaml(string path, string text) => ParseYaml(path, text).Documents switch
    {
        [] => new ConfigMap(path, []),
        [{ RootNode: var root }] => FromYaml(path, root, root.Start),
        _ => throw new FormatException($"{path} has several YAML documents separated by ---; only one is allowed"),
    };

    /// <summary>Parses YAML. Like Kubernetes and libyaml, it accepts any indentation in a multi-line quoted value.</summary>
    /// <exception cref="FormatException">The text is not YAML; the message contains the position.</exception>
    public static YamlStream ParseYaml(string path, string text)
    {
        for (long lastFixedIndex = -1; ;)
        {
            try
            {
                return ParseStrictYaml(path, text);
            }
            catch (FormatException e) when (e.InnerException is SyntaxErrorException { Start: var start } && start.Index > lastFixedIndex
                && QuotedScalarRegex().Match(text, (int)start.Index) is { Success: true } value)
            {
                // YamlDotNet rejects a multi-line quoted value that is not indented enough. Indent its continuation lines and parse again.
                // This changes neither the value nor the line numbers.
                string lines = value.Value.Replace("\n", "\n" + new string(' ', (int)start.Column), StringComparison.Ordinal);
                (text, lastFixedIndex) = (text.Remove(value.Index, value.Length).Insert(value.Index, lines), start.Index);
            }
        }
    }

    private static YamlStream ParseStrictYaml(string path, string text)
    {
        DepthLimitedParser parser = new(new Parser(new StringReader(text)));
        try
        {
            YamlStream stream = [];
            stream.Load(parser);
            return stream;
        }
        catch (YamlException e)
        {
            string hint = e.Message.StartsWith("Duplicate key", StringComparison.Ordinal) ? "; remove one of them" : "";
            throw new FormatException($"{path}, line {e.Start.Line}: invalid YAML: {e.InnerException?.Message ?? e.Message}{hint}", e);
        }
        catch (InvalidOperationException e)
        {
            // For some unclosed brackets, YamlDotNet throws InvalidOperationException, which does not include a position.
            throw new FormatException($"{path}, line {parser.Current?.End.Line ?? 1}: invalid YAML; check for a missing ] or }}", e);
        }
        catch (ArgumentOutOfRangeException e)
        {
            throw new FormatException($@"{path}, line {parser.Current?.End.Line ?? 1}: invalid YAML; check for a \U above 0010FFFF", e);
        }
    }

    /// <param name="start">The position to report in errors. For a value in a map, this is the position of its key.</param>
    private static ConfigElement FromYaml(string path, YamlNode node, Mark start)
    {
        string location = $"{path}, line {start.Line}";
        ConfigElement result = node switch
        {
            _ when !RuntimeHelpers.TryEnsureSufficientExecutionStack() =>
                throw new FormatException(
                    $"{location}: the nesting is too deep; look for a YAML alias (*name) inside its own anchor (&name)"),
            YamlMappingNode map => new ConfigMap(
                location,
                [.. map.Children.Select(
                    entry => KeyValuePair.Create(KeyOf(path, entry.Key), FromYaml(path, entry.Value, entry.Key.Start)))]),
            YamlSequenceNode list => new ConfigList(location, [.. list.Children.Select(item => FromYaml(path, item, item.Start))]),
            YamlScalarNode { Style: ScalarStyle.Plain, Value: "" or "~" or "null" or null } => new ConfigScalar(location, null),
            YamlScalarNode scalar => new ConfigScalar(location, scalar.Value),
            _ => throw new FormatException($"{location}: unsupported YAML element; use a plain value, a list or a map"),
        };
        return result with { Line = start.Line };
    }

    private static string KeyOf(string path, YamlNode key)
    {
        if (key is not YamlScalarNode { Value: { } name })
            throw new FormatException($"{path}, line {key.Start.Line}: a key must be plain text, not a list or a map");
        return name;
    }

    /// <summary>Matches a double-quoted YAML value that does not cross a document separator (---).</summary>
    [GeneratedRegex(@"\G""(?:(?!\n---)[^""\\]|\\.)*""", RegexOptions.Singleline)]
    private static partial Regex QuotedScalarRegex();

    /// <summary>
    /// A parser that rejects very deeply nested YAML, and says where. YamlDotNet's own limit is a little higher, but its exception has the
    /// same type as that for an unclosed bracket, and no position.
    /// </summary>
    private sealed class DepthLimitedParser(Parser inner) : IParser
    {
        private const int MaxDepth = 100;

        private int _depth;

        public ParsingEvent? Current => inner.Current;

        public bool MoveNext()
        {
            bool hasMore = inner.MoveNext();
            if (Current is { } next && (_depth += next.NestingIncrease) > MaxDepth)
                throw new YamlException(next.Start, next.End, "the nesting is too deep");
            return hasMore;
        }
    }
}
