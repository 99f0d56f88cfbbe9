using System.Runtime.CompilerServices;
using System.Text.Json;
using YamlDotNet.Core;
using YamlDotNet.RepresentationModel;

namespace Regatta.Cli.Settings;

/// <summary>Parses a YAML or JSON configuration file into a tree of <see cref="ConfigNode"/>.</summary>
internal static class ConfigSyntax
{
    /// <exception cref="FormatException">
    /// The text does not have the format of the file's extension; the message contains the position.
    /// </exception>
    public static ConfigNode Read(string path, string text) => Path.GetExtension(path).ToUpperInvariant() switch
    {
        ".JSON" => ReadJson(path, text),
        ".YAML" or ".YML" => ReadYaml(path, text),
        _ => throw new FormatException($"{path} must end in .yaml, .yml or .json, so that its syntax is known"),
    };

    private static ConfigNode ReadJson(string path, string text)
    {
        try
        {
            using JsonDocument document = JsonDocument.Parse(text, new JsonDocumentOptions { AllowDuplicateProperties = false });
            return OfJson(path, document.RootElement);
        }
        catch (JsonException e)
        {
            string place = e.LineNumber is { } line ? $"{path}, line {line + 1}" : path;
            throw new FormatException($"{place}: this is not JSON: {e.Message}", e);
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
    public static ConfigNode ReadYaml(string path, string text)
    {
        Parser parser = new(new StringReader(text));
        try
        {
            YamlStream stream = [];
            stream.Load(parser);
            return stream.Documents switch
            {
                [] => new ConfigMap(path, []),
                [{ RootNode: var root }] => OfYaml(path, root, root.Start),
                _ => throw new FormatException($"{path} has several documents; only one is allowed"),
            };
        }
        catch (YamlException e)
        {
            string hint = e.Message.StartsWith("Duplicate key", StringComparison.Ordinal) ? "; remove one of them" : "";
            throw new FormatException($"{path}, line {e.Start.Line}: this is not YAML: {e.InnerException?.Message ?? e.Message}{hint}", e);
        }
        catch (InvalidOperationException e)
        {
            // YamlDotNet reports some unclosed brackets this way, without a position.
            throw new FormatException($"{path}, line {parser.Current?.End.Line ?? 1}: this is not YAML; check for a missing ] or }}", e);
        }
    }

    /// <param name="start">For a value in a map, the position of its key.</param>
    private static ConfigNode OfYaml(string path, YamlNode node, Mark start)
    {
        string place = $"{path}, line {start.Line}";
        ConfigNode read = node switch
        {
            _ when !RuntimeHelpers.TryEnsureSufficientExecutionStack() =>
                throw new FormatException($"{place}: an anchor contains itself, or the nesting is too deep"),
            YamlMappingNode map => new ConfigMap(
                place, [.. map.Children.Select(one => KeyValuePair.Create(KeyOf(path, one.Key), OfYaml(path, one.Value, one.Key.Start)))]),
            YamlSequenceNode list => new ConfigList(place, [.. list.Children.Select(item => OfYaml(path, item, item.Start))]),
            YamlScalarNode { Style: ScalarStyle.Plain, Value: "" or "~" or "null" or null } => new ConfigScalar(place, null),
            YamlScalarNode scalar => new ConfigScalar(place, scalar.Value),
            _ => throw new FormatException($"{place}: only values, lists and maps can be read"),
        };
        return read with { Line = start.Line };
    }

    private static string KeyOf(string path, YamlNode key) =>
        key is YamlScalarNode { Value: { } name }
            ? name
            : throw new FormatException($"{path}, line {key.Start.Line}: a key must be a name");
}
