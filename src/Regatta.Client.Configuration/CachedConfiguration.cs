using System.Text.Json;

namespace Regatta.Client.Configuration;

/// <summary>
/// The configuration from a table, cached in a local JSON file so that the application can start when no site is reachable. Avoids
/// <c>JsonSerializer</c>, whose first use would add 60 ms to startup.
/// </summary>
/// <param name="Values">The configuration values, by setting name.</param>
internal sealed record CachedConfiguration(
    string Table, string Prefix, long Revision, DateTimeOffset? CurrentAt, Dictionary<string, string?> Values)
{
    private const UnixFileMode OwnerOnly = UnixFileMode.UserRead | UnixFileMode.UserWrite;

    /// <returns>Null if the file is missing or damaged, or belongs to another table or prefix.</returns>
    public static CachedConfiguration? Read(string path, string table, string prefix)
    {
        try
        {
            using JsonDocument document = JsonDocument.Parse(File.ReadAllBytes(path));
            JsonElement json = document.RootElement;
            if (json.GetProperty(nameof(Table)).GetString() != table || json.GetProperty(nameof(Prefix)).GetString() != prefix)
                return null;
            Dictionary<string, string?> values = new(StringComparer.OrdinalIgnoreCase);
            foreach (JsonProperty value in json.GetProperty(nameof(Values)).EnumerateObject())
                values[value.Name] = value.Value.GetString();
            DateTimeOffset? currentAt = json.TryGetProperty(nameof(CurrentAt), out JsonElement time) ? time.GetDateTimeOffset() : null;
            return new CachedConfiguration(table, prefix, json.GetProperty(nameof(Revision)).GetInt64(), currentAt, values);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException or JsonException or KeyNotFoundException
            or InvalidOperationException or FormatException)
        {
            return null;
        }
    }

    /// <summary>Replaces the cache file atomically, so that a crash leaves the previous version intact.</summary>
    /// <exception cref="IOException">The file cannot be written.</exception>
    /// <exception cref="UnauthorizedAccessException">The process has no permission to write the file.</exception>
    public void Write(string path)
    {
        string tempPath = path + ".part";
        FileStreamOptions options = new() { Mode = FileMode.Create, Access = FileAccess.Write, Options = FileOptions.WriteThrough };
        if (!OperatingSystem.IsWindows())
            options.UnixCreateMode = OwnerOnly;
        using (FileStream file = new(tempPath, options))
        using (Utf8JsonWriter json = new(file))
        {
            json.WriteStartObject();
            json.WriteString(nameof(Table), Table);
            json.WriteString(nameof(Prefix), Prefix);
            json.WriteNumber(nameof(Revision), Revision);
            if (CurrentAt is { } time)
                json.WriteString(nameof(CurrentAt), time);
            json.WriteStartObject(nameof(Values));
            foreach ((string name, string? value) in Values)
                json.WriteString(name, value);
            json.WriteEndObject();
            json.WriteEndObject();
        }

        File.Move(tempPath, path, overwrite: true);
    }
}
