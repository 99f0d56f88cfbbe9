using System.Runtime.CompilerServices;
using YamlDotNet.Core;
using YamlDotNet.RepresentationModel;

namespace Regatta.Cli.Settings;

/// <summary>Converts a YAML document to <see cref="ConfigElement"/>s, and expands its aliases.</summary>
internal sealed class YamlConfigBuilder(string path, long sizeBudget)
{
    private const int ElementSize = 16;

    /// <summary>What aliases may add to a document, in characters. Nested ones could otherwise expand a short file to any size.</summary>
    private const int AliasAllowance = 4 << 20;

    private static readonly string[] HarmlessTags = Array.ConvertAll(
        ["str", "int", "float", "bool", "null", "timestamp", "map", "seq"], static name => "tag:yaml.org,2002:" + name);

    private long _size;

    /// <param name="textLength">The length of the document's text.</param>
    /// <exception cref="FormatException">The document has something that an element cannot represent.</exception>
    public static ConfigElement Build(string path, YamlNode root, int textLength) =>
        new YamlConfigBuilder(path, ((long)ElementSize * textLength) + AliasAllowance).Convert(root, root.Start);

    /// <param name="start">The position to report in errors. For a value in a map, this is the position of its key.</param>
    private ConfigElement Convert(YamlNode node, Mark start)
    {
        string location = $"{path}, line {start.Line}";
        if (!RuntimeHelpers.TryEnsureSufficientExecutionStack())
            throw new FormatException($"{location}: the nesting is too deep; look for a YAML alias (*name) inside its own anchor (&name)");
        if (!node.Tag.IsEmpty && !node.Tag.IsNonSpecific && !HarmlessTags.Contains(node.Tag.Value))
            throw new FormatException($"{location}: the YAML tag {node.Tag} is not supported; quote a value that begins with !");
        Charge(ElementSize + ((node as YamlScalarNode)?.Value?.Length ?? 0), start);

        ConfigElement result = node switch
        {
            YamlMappingNode map => new ConfigMap(
                location, [.. map.Children.Select(entry => KeyValuePair.Create(KeyOf(entry.Key), Convert(entry.Value, entry.Key.Start)))]),
            YamlSequenceNode list => new ConfigList(location, [.. list.Children.Select(item => Convert(item, item.Start))]),
            YamlScalarNode { Style: ScalarStyle.Plain, Value: "" or "~" or "null" or null } => new ConfigScalar(location, null),
            YamlScalarNode scalar => new ConfigScalar(location, scalar.Value),
            _ => throw new FormatException($"{location}: unsupported YAML element; use a plain value, a list or a map"),
        };
        return result with { Line = start.Line };
    }

    private string KeyOf(YamlNode key)
    {
        if (key is not YamlScalarNode { Value: { } name })
            throw new FormatException($"{path}, line {key.Start.Line}: a key must be plain text, not a list or a map");
        Charge(name.Length, key.Start);
        return name;
    }

    private void Charge(int size, Mark start)
    {
        _size += size;
        if (_size > sizeBudget)
            throw new FormatException($"{path}, line {start.Line}: the YAML aliases (*name) expand to too much; write their values out");
    }
}
