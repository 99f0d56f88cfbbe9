using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Files;

/// <summary>
/// Reads keys and values from one YAML or JSON file. Nested maps become key prefixes, and each scalar becomes a value, exactly as written.
/// </summary>
internal static class KeyValueFileParser
{
    public const string UsageHint = "each entry of the file becomes a key; to store the file as one value, apply its directory";

    /// <exception cref="CommandException">The file cannot be read, or is not a valid YAML or JSON map of keys to values.</exception>
    public static Dictionary<ByteString, ByteString> Read(string path)
    {
        Dictionary<ByteString, ByteString> values = [];
        ConfigMap map = Parse(path) as ConfigMap ?? throw CommandException.UsageError(
            $"{path} must contain a map of keys to values, in YAML or JSON",
            "to store the file as one value, pass its directory; each file then becomes a key");
        FlattenMap(map, "", values);
        return values;
    }

    private static ConfigElement Parse(string path)
    {
        if (new FileInfo(path).Length > KeyFolderSnapshot.MaxBytes)
        {
            throw CommandException.UsageError(
                $"{path} has more than {KeyFolderSnapshot.MaxBytes >> 20} MiB, which is too much for this command",
                "for a file of records, use `regatta import --prune`; with --dry-run, it only counts the differences");
        }

        try
        {
            return ConfigParser.Read(path, FileArgumentReader.ReadText(path, KeyFolderSnapshot.MaxBytes));
        }
        catch (FormatException e)
        {
            throw CommandException.UsageError(e.Message, UsageHint);
        }
    }

    private static void FlattenMap(ConfigMap map, string folder, Dictionary<ByteString, ByteString> values)
    {
        foreach ((string name, ConfigElement node) in map.Entries)
        {
            string key = folder + name;
            if (name == "<<")
                throw KeyError(map, key, "is a YAML merge key, which is not supported", "write the merged keys out");
            if (node is ConfigMap inner)
                FlattenMap(inner, key + "/", values);
            else if (node is ConfigList)
                throw KeyError(node, key, "is a list, which cannot be stored as a value; quote it, or use a map", UsageHint);
            else if (node is not ConfigScalar { Text: { } text })
                throw KeyError(node, key, "has no value", "write \"\" for an empty value; to delete the key, remove it and use --prune");
            else if (!values.TryAdd(ByteString.CopyFromUtf8(key), ByteString.CopyFromUtf8(text)))
                throw KeyError(node, key, "is defined twice", "remove one of the definitions");
        }
    }

    private static CommandException KeyError(ConfigElement node, string key, string problem, string hint) =>
        CommandException.UsageError($"{node.SourceLocation}: {KeyFileTree.EscapeForDisplay(key)} {problem}", hint);
}
