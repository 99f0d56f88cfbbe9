using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.RegularExpressions;
using Regatta.Protocol;
using YamlDotNet.Core;
using YamlDotNet.Core.Events;
using YamlDotNet.RepresentationModel;

namespace Regatta.Cli.Settings;

/// <summary>Parses a YAML or JSON configuration file into a tree of <see cref="ConfigNode"/>.</summary>
internal static partial class ConfigSyntax
{
    /// <exception cref="FormatException">
    /// The file extension is unknown, or the text is not valid in the format that the extension implies. The message gives the position of
    /// a syntax error.
    /// </exception>
    public static ConfigNode Read(string path, string text) =>
        IsJson(path) ? OfJson(path, ParseJson(path, text, allowsRepeatedNames: false))
        : IsYaml(path) ? ReadYaml(path, text)
        : throw new FormatException($"cannot tell the format of {path}: the file name must end in .yaml, .yml or .json");

    public static bool IsJson(string path) => Path.GetExtension(path).ToUpperInvariant() is ".JSON";

    public static bool IsYaml(string path) => Path.GetExtension(path).ToUpperInvariant() is ".YAML" or ".YML";

    /// <summary>Parses JSON. Comments and trailing commas are allowed, as in .NET's appsettings.json.</summary>
    /// <exception cref="FormatException">The text is not JSON; the message contains the position.</exception>
    public static JsonElement ParseJson(string path, string text, bool allowsRepeatedNames)
    {
        JsonDocumentOptions options = new()
        {
            CommentHandling = JsonCommentHandling.Skip,
            AllowTrailingCommas = true,
            AllowDuplicateProperties = allowsRepeatedNames,
        };
        try
        {
            return JsonElement.Parse(text, options);
        }
        catch (JsonException e)
        {
            string place = e.LineNumber is { } line ? $"{path}, line {line + 1}" : path;
            throw new FormatException($"{place}: invalid JSON: {JsonErrors.Problem(e)}", e);
        }
    }

    private static ConfigNode OfJson(string place, JsonElement element) => element.ValueKind switch
    {
        JsonValueKind.Object => new ConfigMap(
            place, [.. element.EnumerateObject().Select(entry => KeyValuePair.Create(entry.Name, OfJson(place, entry.Value)))]),
        JsonValueKind.Array => new ConfigList(place, [.. element.EnumerateArray().Select(item => OfJson(place, item))]),
        JsonValueKind.String => new ConfigScalar(place, element.GetString()),
        JsonValueKind.Null => new ConfigScalar(place, null),
        _ => new ConfigScalar(place, element.GetRawText()),
    };

    /// <exception cref="FormatException">The text is not YAML; the message contains the position.</exception>
    public static ConfigNode ReadYaml(string path, string text) => ParseYaml(path, text).Documents switch
    {
        [] => new ConfigMap(path, []),
        [{ RootNode: var root }] => OfYaml(path, root, root.Start),
        _ => throw new FormatException($"{path} has several YAML documents separated by ---; only one is allowed"),
    };

    /// <summary>Parses YAML. Like Kubernetes and libyaml, it accepts any indentation in a multi-line quoted value.</summary>
    /// <exception cref="FormatException">The text is not YAML; the message contains the position.</exception>
    public static YamlStream ParseYaml(string path, string text)
    {
        for (long indented = -1; ;)
        {
            try
            {
                return ParseStrictYaml(path, text);
            }
            catch (FormatException e) when (e.InnerException is SyntaxErrorException { Start: var start } && start.Index > indented
                && Quoted().Match(text, (int)start.Index) is { Success: true } value)
            {
                // YamlDotNet rejects a multi-line quoted value that is not indented enough. Indent its continuation lines and parse again.
                // This changes neither the value nor the line numbers.
                string lines = value.Value.Replace("\n", "\n" + new string(' ', (int)start.Column), StringComparison.Ordinal);
                (text, indented) = (text.Remove(value.Index, value.Length).Insert(value.Index, lines), start.Index);
            }
        }
    }

    private static YamlStream ParseStrictYaml(string path, string text)
    {
        ShallowParser parser = new(new Parser(new StringReader(text)));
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
    }

    /// <summary>Converts a YAML node and its children to a <c>ConfigNode</c>.</summary>
    /// <param name="start">The position to report in errors. For a value in a map, this is the position of its key.</param>
    private static ConfigNode OfYaml(string path, YamlNode node, Mark start)
    {
        string place = $"{path}, line {start.Line}";
        ConfigNode read = node switch
        {
            _ when !RuntimeHelpers.TryEnsureSufficientExecutionStack() =>
                throw new FormatException($"{place}: the nesting is too deep; look for a YAML alias (*name) inside its own anchor (&name)"),
            YamlMappingNode map => new ConfigMap(
                place, [.. map.Children.Select(one => KeyValuePair.Create(KeyOf(path, one.Key), OfYaml(path, one.Value, one.Key.Start)))]),
            YamlSequenceNode list => new ConfigList(place, [.. list.Children.Select(item => OfYaml(path, item, item.Start))]),
            YamlScalarNode { Style: ScalarStyle.Plain, Value: "" or "~" or "null" or null } => new ConfigScalar(place, null),
            YamlScalarNode scalar => new ConfigScalar(place, scalar.Value),
            _ => throw new FormatException($"{place}: unsupported YAML element; use a plain value, a list or a map"),
        };
        return read with { Line = start.Line };
    }

    private static string KeyOf(string path, YamlNode key) =>
        key is YamlScalarNode { Value: { } name }
            ? name
            : throw new FormatException($"{path}, line {key.Start.Line}: a key must be plain text, not a list or a map");

    /// <summary>Matches a double-quoted YAML value that does not cross a document separator (---).</summary>
    [GeneratedRegex(@"\G""(?:(?!\n---)[^""\\]|\\.)*""", RegexOptions.Singleline)]
    private static partial Regex Quoted();

    /// <summary>
    /// A parser that rejects very deeply nested YAML. YamlDotNet builds its tree recursively, so such input could overflow the stack and
    /// crash the process.
    /// </summary>
    private sealed class ShallowParser(Parser inner) : IParser
    {
        private const int MaxDepth = 500;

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
