using System.Text;
using System.Text.Json;
using Regatta.Protocol;

namespace Regatta.Cli.Settings;

/// <summary>
/// Converts JSON to <see cref="ConfigElement"/>s with their lines. Comments and trailing commas are allowed, as in .NET's appsettings.json.
/// </summary>
internal sealed class JsonConfigBuilder(string path, string text)
{
    private static readonly JsonReaderOptions Options = new() { CommentHandling = JsonCommentHandling.Skip, AllowTrailingCommas = true };

    private readonly ReadOnlyMemory<byte> _json = JsonComments.Blank(Encoding.UTF8.GetBytes(text));

    // The byte at _countedBytes is in _line.
    private int _countedBytes;
    private long _line = 1;

    private string Location => $"{path}, line {_line}";

    /// <exception cref="FormatException">The text is not JSON, or an object has a name twice. The message has the line.</exception>
    public static ConfigElement Build(string path, string text)
    {
        JsonConfigBuilder builder = new(path, text);
        builder.CheckSyntax();
        Utf8JsonReader reader = new(builder._json.Span, Options);
        builder.Read(ref reader);
        return builder.Convert(ref reader, builder._line);
    }

    /// <exception cref="FormatException">The text is not JSON. The message has the line.</exception>
    public void CheckSyntax()
    {
        try
        {
            Utf8JsonReader reader = new(_json.Span, Options);
            while (reader.Read())
                reader.Skip();
        }
        catch (JsonException e)
        {
            throw new FormatException($"{path}, line {e.LineNumber + 1}: invalid JSON: {JsonErrorFormatter.GetReason(e)}", e);
        }
    }

    /// <param name="line">The line to report in errors. For a value in an object, this is the line of its name.</param>
    private ConfigElement Convert(ref Utf8JsonReader reader, long line)
    {
        string location = $"{path}, line {line}";
        ConfigElement result = reader.TokenType switch
        {
            JsonTokenType.StartObject => new ConfigMap(location, ReadEntries(ref reader)),
            JsonTokenType.StartArray => new ConfigList(location, ReadItems(ref reader)),
            JsonTokenType.String => new ConfigScalar(location, GetString(ref reader)),
            JsonTokenType.Null => new ConfigScalar(location, null),
            _ => new ConfigScalar(location, Encoding.UTF8.GetString(reader.ValueSpan)),
        };
        return result with { Line = line };
    }

    private List<KeyValuePair<string, ConfigElement>> ReadEntries(ref Utf8JsonReader reader)
    {
        List<KeyValuePair<string, ConfigElement>> entries = [];
        HashSet<string> names = [];
        while (Read(ref reader) != JsonTokenType.EndObject)
        {
            (string name, long line) = (GetString(ref reader), _line);
            if (!names.Add(name))
                throw new FormatException($"{Location}: invalid JSON: duplicate field name");
            Read(ref reader);
            entries.Add(KeyValuePair.Create(name, Convert(ref reader, line)));
        }

        return entries;
    }

    private List<ConfigElement> ReadItems(ref Utf8JsonReader reader)
    {
        List<ConfigElement> items = [];
        while (Read(ref reader) != JsonTokenType.EndArray)
            items.Add(Convert(ref reader, _line));
        return items;
    }

    private JsonTokenType Read(ref Utf8JsonReader reader)
    {
        reader.Read();
        _line += _json.Span[_countedBytes..(int)reader.TokenStartIndex].Count((byte)'\n');
        _countedBytes = (int)reader.TokenStartIndex;
        return reader.TokenType;
    }

    private string GetString(ref Utf8JsonReader reader)
    {
        try
        {
            return reader.GetString()!;
        }
        catch (InvalidOperationException e)
        {
            throw new FormatException($"{Location}: invalid JSON: a string has half a surrogate pair; check its \\u escapes", e);
        }
    }
}
