using System.Text;
using System.Text.Json;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Configuration.Json;
using Regatta.Protocol;

namespace Regatta.Client.Configuration;

/// <summary>The settings that one key defines.</summary>
internal sealed record KeySettings(SettingsLayer Layer, IDictionary<string, string?> Values);

/// <summary>If several keys define a setting, the later layer wins.</summary>
internal enum SettingsLayer
{
    /// <summary>A JSON document for the whole configuration.</summary>
    RootDocument,

    /// <summary>A JSON document for one section.</summary>
    SectionDocument,

    SingleValue,
}

/// <summary>
/// Converts a table's keys and values to .NET settings. The framework's own provider expands JSON documents, so a value configures exactly
/// what the same file would. Has no side effects.
/// </summary>
internal static class SettingsParser
{
    private const string JsonExtension = ".json";
    private const string RootDocumentName = "appsettings";

    // As in the framework's provider.
    private static readonly JsonDocumentOptions LenientOptions =
        new() { AllowTrailingCommas = true, CommentHandling = JsonCommentHandling.Skip };

    /// <param name="entry">Its key must start with the prefix.</param>
    /// <exception cref="FormatException">
    /// The value is not text. Or it is no JSON document, although it starts like a JSON object or its key ends in <c>.json</c> or
    /// <c>.jsonc</c>.
    /// </exception>
    public static KeySettings Parse(TableEntry entry, string prefix)
    {
        string name = entry.Key[prefix.Length..].Trim('/').Replace("/", ConfigurationPath.KeyDelimiter, StringComparison.Ordinal);
        string? fileStem = GetFileStem(name);
        string text = ReadText(entry);
        if (FindJsonError(text) is { } error)
        {
            if (fileStem is not null || LooksLikeObject(text))
                throw new FormatException($"the value is not valid JSON: {error}");
            return new KeySettings(SettingsLayer.SingleValue, new Dictionary<string, string?> { [name] = text });
        }

        string section = fileStem ?? name;
        if (section.Length == 0 || RootDocumentName.Equals(fileStem, StringComparison.OrdinalIgnoreCase))
            return new KeySettings(SettingsLayer.RootDocument, JsonTextProvider.Load(text));

        // The line break ends a comment on the document's last line.
        string document = $"{{\"{JsonEncodedText.Encode(section)}\": {text}\n}}";
        return new KeySettings(SettingsLayer.SectionDocument, JsonTextProvider.Load(document));
    }

    /// <summary>Combines the settings of all keys. Names ignore case. Within a layer, the last key in sort order wins.</summary>
    public static Dictionary<string, string?> Merge(IEnumerable<KeyValuePair<string, KeySettings>> keys)
    {
        Dictionary<string, string?> settings = new(StringComparer.OrdinalIgnoreCase);
        foreach ((_, KeySettings key) in keys.OrderBy(static key => key.Value.Layer).ThenBy(static key => key.Key, StringComparer.Ordinal))
        {
            foreach ((string name, string? value) in key.Values)
                settings[name] = value;
        }

        return settings;
    }

    /// <summary>Returns why a text is not a JSON object or array, or null if it is one.</summary>
    public static string? FindJsonError(string text)
    {
        const string NotADocument = "expected an object or an array";
        // Most values are plain text, and an exception for each would be slow.
        if (text.AsSpan().TrimStart() is not ['{' or '[' or '/', ..])
            return NotADocument;
        try
        {
            using JsonDocument document = JsonDocument.Parse(WithoutComments(text), LenientOptions);
            return document.RootElement.ValueKind is JsonValueKind.Object or JsonValueKind.Array ? null : NotADocument;
        }
        catch (JsonException e)
        {
            return JsonErrorFormatter.Describe(e);
        }
    }

    private static ReadOnlyMemory<byte> WithoutComments(string json) => JsonComments.Blank(Encoding.UTF8.GetBytes(json));

    /// <summary>Decodes a value like a file: as UTF-8, unless a byte order mark says otherwise.</summary>
    private static string ReadText(TableEntry entry)
    {
        try
        {
            return TextFile.Decode(entry.Value, "the value");
        }
        catch (IOException e)
        {
            throw new FormatException(e.Message, e);
        }
    }

    /// <summary>The name without its extension, or null if that is neither .json nor .jsonc.</summary>
    private static string? GetFileStem(string name)
    {
        bool isJsonFile = name.EndsWith(JsonExtension, StringComparison.OrdinalIgnoreCase) || StrictJson.IsLenientName(name);
        return isJsonFile ? name[..name.LastIndexOf('.')] : null;
    }

    /// <summary>Whether a value starts like a JSON object, as opposed to a template such as <c>{Level} {Message}</c>.</summary>
    private static bool LooksLikeObject(string value) => value.AsSpan().TrimStart() is ['{', .. var rest] && rest.TrimStart() is ['"', ..];

    /// <summary>Gives access to the settings that the framework's provider reads from a document.</summary>
    private sealed class JsonTextProvider() : JsonStreamConfigurationProvider(new JsonStreamConfigurationSource())
    {
        /// <exception cref="FormatException">The document is not an object, or defines a setting twice.</exception>
        public static IDictionary<string, string?> Load(string document)
        {
            JsonTextProvider provider = new();
            provider.Load(new MemoryStream(WithoutComments(document).ToArray()));
            return provider.Data;
        }
    }
}
