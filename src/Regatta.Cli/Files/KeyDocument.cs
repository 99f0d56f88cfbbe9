using System.Text;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Files;

/// <summary>
/// Reads keys and values from one YAML or JSON file. Nested maps become key prefixes, and each scalar becomes a value, exactly as written.
/// </summary>
internal static class KeyDocument
{
    public const string Explanation = "each entry of the file becomes a key; to store the file as one value, apply its directory";

    /// <exception cref="CommandException">The file cannot be read, or is not a valid YAML or JSON map of keys to values.</exception>
    public static Dictionary<ByteString, ByteString> Read(string path)
    {
        Dictionary<ByteString, ByteString> values = [];
        ConfigMap map = Parse(path) as ConfigMap ?? throw CommandException.Usage(
            $"{path} must contain a map of keys to values, in YAML or JSON",
            "to store the file as one value, pass its directory; each file then becomes a key");
        Add(map, "", values);
        return values;
    }

    private static ConfigNode Parse(string path)
    {
        try
        {
            using StreamReader reader = new(UserFile.OpenRead(path), new UTF8Encoding(true, throwOnInvalidBytes: true));
            if (reader.BaseStream is { CanSeek: true, Length: > FolderState.MaxBytes })
            {
                throw CommandException.Usage(
                    $"{path} has more than {FolderState.MaxBytes >> 20} MiB, which is too much for this command",
                    "for a file of JSON lines, use `regatta import --prune`; with --dry-run, it only counts the differences");
            }
            return ConfigSyntax.Read(path, reader.ReadToEnd());
        }
        catch (Exception e) when (e is FormatException or DecoderFallbackException or InvalidOperationException)
        {
            throw CommandException.Usage(e is FormatException ? e.Message : $"cannot parse {path}: {e.Message}", Explanation);
        }
    }

    private static void Add(ConfigMap map, string folder, Dictionary<ByteString, ByteString> values)
    {
        foreach ((string name, ConfigNode node) in map.Entries)
        {
            string key = folder + name;
            if (name == "<<")
                throw Refused(map, key, "is a YAML merge key, which is not supported", "write the merged keys out");
            if (node is ConfigMap inner)
                Add(inner, key + "/", values);
            else if (node is ConfigList)
                throw Refused(node, key, "is a list, which cannot be stored as a value; quote it, or use a map", Explanation);
            else if (node is not ConfigScalar { Text: { } text })
                throw Refused(node, key, "has no value", "write \"\" for an empty value; to delete the key, remove it and use --prune");
            else if (!values.TryAdd(ByteString.CopyFromUtf8(key), ByteString.CopyFromUtf8(text)))
                throw Refused(node, key, "is defined twice", "remove one of the definitions");
        }
    }

    private static CommandException Refused(ConfigNode node, string key, string problem, string hint) =>
        CommandException.Usage($"{node.Place}: {FileTree.Printable(key)} {problem}", hint);
}
