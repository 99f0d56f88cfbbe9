using System.Globalization;
using System.Text.Json;
using Microsoft.Extensions.Configuration;
using Regatta.Protocol;

namespace Regatta.Client.Configuration;

/// <summary>
/// Converts a table's keys and values to .NET configuration settings. JSON documents are expanded into sections. Has no side effects.
/// </summary>
internal static class SettingsParser
{
    private const string JsonExtension = ".json";
    private const string RootDocumentName = "appsettings";

    // Allow comments and trailing commas, as .NET does in appsettings.json.
    private static readonly JsonDocumentOptions LenientOptions =
        new() { AllowTrailingCommas = true, CommentHandling = JsonCommentHandling.Skip };

    /// <summary>
    /// Converts a table's key-value pairs to settings with case-insensitive names. If a setting is defined both by its own key and inside a
    /// JSON document, its own key wins. In other conflicts, the last key in sort order wins.
    /// </summary>
    /// <param name="pairs">The table's keys and values. Every key must start with the prefix.</param>
    /// <exception cref="FormatException">
    /// A value is not valid JSON, although it starts like a JSON object or its key ends in <c>.json</c>.
    /// </exception>
    public static Dictionary<string, string?> FromPairs(SortedDictionary<string, string> pairs, string prefix)
    {
        Dictionary<string, string?> settings = new(StringComparer.OrdinalIgnoreCase);
        foreach ((string key, string value) in pairs.OrderBy(pair => !IsRootDocument(ToSettingName(pair.Key))))
        {
            string name = ToSettingName(key);
            if (ParseJson(value, out string error) is { } document)
            {
                Flatten(IsRootDocument(name) ? "" : FileStem(name) ?? name, document, settings);
            }
            else if (name.EndsWith(JsonExtension, StringComparison.OrdinalIgnoreCase) || LooksLikeObject(value))
            {
                throw new FormatException($"the value of the key {key} is not valid JSON: {error}");
            }
        }

        foreach ((string key, string value) in pairs)
            settings[ToSettingName(key)] = value;
        return settings;

        string ToSettingName(string key) =>
            key[prefix.Length..].Trim('/').Replace("/", ConfigurationPath.KeyDelimiter, StringComparison.Ordinal);
    }

    private static bool IsRootDocument(string name) => RootDocumentName.Equals(FileStem(name), StringComparison.OrdinalIgnoreCase);

    /// <summary>The name without its extension, or null if that is neither .json nor .jsonc.</summary>
    private static string? FileStem(string name) =>
        name.EndsWith(JsonExtension, StringComparison.OrdinalIgnoreCase) || StrictJson.IsLenientName(name)
            ? name[..name.LastIndexOf('.')]
            : null;

    /// <summary>Whether a value starts like a JSON object, as opposed to a template such as <c>{Level} {Message}</c>.</summary>
    private static bool LooksLikeObject(string value) => value.AsSpan().TrimStart() is ['{', .. var rest] && rest.TrimStart() is ['"', ..];

    /// <summary>Parses a value as a JSON object or array. Returns null and an error message if it is neither.</summary>
    public static JsonElement? ParseJson(string value, out string error)
    {
        error = "expected an object or an array";
        ReadOnlySpan<char> text = value.AsSpan().TrimStart('\uFEFF');
        try
        {
            return text.TrimStart() is ['{' or '[', ..] or ['/', '/' or '*', ..]
                && JsonElement.Parse(text, LenientOptions) is { ValueKind: JsonValueKind.Object or JsonValueKind.Array } document
                ? document
                : null;
        }
        catch (JsonException e)
        {
            error = JsonErrorFormatter.Describe(e);
            return null;
        }
    }

    private static void Flatten(string name, JsonElement value, Dictionary<string, string?> settings)
    {
        string section = name.Length == 0 ? "" : name + ConfigurationPath.KeyDelimiter;
        switch (value.ValueKind)
        {
            case JsonValueKind.Object:
                foreach (JsonProperty property in value.EnumerateObject())
                    Flatten(section + property.Name, property.Value, settings);
                break;
            case JsonValueKind.Array:
                foreach ((int index, JsonElement item) in value.EnumerateArray().Index())
                    Flatten(section + index.ToString(CultureInfo.InvariantCulture), item, settings);
                break;
            default:
                settings[name] = value.ValueKind == JsonValueKind.Null ? null : value.ToString();
                break;
        }
    }
}
