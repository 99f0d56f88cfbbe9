using System.Text.RegularExpressions;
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
            return JsonConfigBuilder.Build(path, text);
        if (!IsYaml(path))
            throw new FormatException($"cannot tell the format of {path}: the file name must end in .yaml, .yml or .json");
        return ReadYaml(path, text);
    }

    public static bool IsJson(string path) => Path.GetExtension(path).ToUpperInvariant() is ".JSON" or ".JSONC";

    public static bool IsYaml(string path) => Path.GetExtension(path).ToUpperInvariant() is ".YAML" or ".YML";

    /// <exception cref="FormatException">The text is not YAML; the message contains the position.</exception>
    public static ConfigElement ReadYaml(string path, string text) => ParseYaml(path, text).Documents switch
    {
        [] => new ConfigMap(path, []),
        [{ RootNode: var root }] => YamlConfigBuilder.Build(path, root, text.Length),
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
        Scanner scanner = new(new StringReader(text));
        CheckedParser parser = new(new Parser(scanner));
        try
        {
            YamlStream stream = [];
            stream.Load(parser);
            return stream;
        }
        catch (AnchorNotFoundException e)
        {
            throw new FormatException($"{path}, line {parser.UndefinedAliasLine ?? 1}: invalid YAML: {e.Message}; quote a leading *", e);
        }
        catch (YamlException e)
        {
            throw new FormatException($"{path}, {Describe(e, text, scanner.CurrentPosition.Line)}", e);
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

    /// <summary>YamlDotNet marks some errors with the start of the file, and a tab with the start of the value before it.</summary>
    private static string Describe(YamlException error, string text, long scannedLine)
    {
        string line = text.Split('\n', (int)scannedLine + 1).ElementAtOrDefault((int)scannedLine - 1) ?? "";
        if (error is SyntaxErrorException && line.TrimStart(' ').StartsWith('\t'))
            return $"line {scannedLine}: invalid YAML: the line is indented with a tab; use spaces";
        string hint = error.Message.StartsWith("Duplicate key", StringComparison.Ordinal) ? "; remove one of them" : "";
        return $"line {(error.End.Index == 0 ? scannedLine : error.Start.Line)}: invalid YAML: "
            + $"{error.InnerException?.Message ?? error.Message}{hint}";
    }

    /// <summary>Matches a double-quoted YAML value that does not cross a document separator (---).</summary>
    [GeneratedRegex(@"\G""(?:(?!\n---)[^""\\]|\\.)*""", RegexOptions.Singleline)]
    private static partial Regex QuotedScalarRegex();

    /// <summary>
    /// A parser that rejects very deeply nested YAML, and says where. YamlDotNet's own limit is a little higher, but its exception has the
    /// same type as that for an unclosed bracket, and no position.
    /// </summary>
    private sealed class CheckedParser(Parser inner) : IParser
    {
        private const int MaxDepth = 100;

        private readonly HashSet<AnchorName> _anchors = [];
        private int _depth;

        /// <summary>The line of the first alias without an earlier anchor. YamlDotNet reports those without a position.</summary>
        public long? UndefinedAliasLine { get; private set; }

        public ParsingEvent? Current => inner.Current;

        public bool MoveNext()
        {
            bool hasMore = inner.MoveNext();
            if (Current is { } next && (_depth += next.NestingIncrease) > MaxDepth)
                throw new YamlException(next.Start, next.End, "the nesting is too deep");
            if (Current is NodeEvent { Anchor.IsEmpty: false } anchored)
                _anchors.Add(anchored.Anchor);
            if (Current is AnchorAlias alias && !_anchors.Contains(alias.Value))
                UndefinedAliasLine ??= alias.Start.Line;
            return hasMore;
        }
    }
}
