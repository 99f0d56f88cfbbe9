using System.Text.Json;
using System.Text.Json.Serialization;

namespace Regatta.Configuration;

/// <summary>The values of a table in a file.</summary>
/// <param name="Values">By the names of the settings.</param>
internal sealed record ConfigurationCopy(string Table, string Prefix, long Revision, DateTimeOffset? CurrentAt, Dictionary<string, string?> Values)
{
    private const UnixFileMode OwnerOnly = UnixFileMode.UserRead | UnixFileMode.UserWrite;

    /// <returns>Null: there is none, or it is of another table, or damaged: then it is as if there was none.</returns>
    public static ConfigurationCopy? Read(string path, string table, string prefix)
    {
        try
        {
            using FileStream file = File.OpenRead(path);
            return JsonSerializer.Deserialize(file, CopyJson.Default.ConfigurationCopy) is { } copy && copy.Table == table && copy.Prefix == prefix ? copy : null;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException or JsonException)
        {
            return null;
        }
    }

    /// <summary>Replaces the file as a whole, so that a crash leaves the former one.</summary>
    /// <exception cref="IOException">It cannot be written.</exception>
    /// <exception cref="UnauthorizedAccessException">It may not be written.</exception>
    public void Write(string path)
    {
        string part = path + ".part";
        FileStreamOptions options = new() { Mode = FileMode.Create, Access = FileAccess.Write, Options = FileOptions.WriteThrough };
        if (!OperatingSystem.IsWindows())
            options.UnixCreateMode = OwnerOnly;
        using (FileStream file = new(part, options))
            JsonSerializer.Serialize(file, this, CopyJson.Default.ConfigurationCopy);

        File.Move(part, path, overwrite: true);
    }
}

[JsonSourceGenerationOptions(RespectRequiredConstructorParameters = true, RespectNullableAnnotations = true)]
[JsonSerializable(typeof(ConfigurationCopy))]
internal sealed partial class CopyJson : JsonSerializerContext;
