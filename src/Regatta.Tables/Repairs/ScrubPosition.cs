using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Storage.Files;

namespace Regatta.Tables.Repairs;

/// <summary>The content of <c>scrub.json</c>. Damage to it can start a scrub early or shorten one, so it needs no checksum.</summary>
/// <param name="FinishedAt">When the last whole scrub ended.</param>
/// <param name="Group">The group that the current scrub has reached, or 0 between scrubs.</param>
/// <param name="File">The number of the last SST file of that group that was checked.</param>
internal sealed record ScrubPosition(DateTimeOffset FinishedAt, long Group, long File)
{
    private static readonly ScrubPosition Never = Finished(DateTimeOffset.MinValue);

    public static ScrubPosition Finished(DateTimeOffset at) => new(at, 0, 0);

    public static ScrubPosition Read(string path)
    {
        try
        {
            return JsonSerializer.Deserialize(System.IO.File.ReadAllBytes(path), ScrubJson.Default.ScrubPosition) ?? Never;
        }
        catch (Exception e) when (e is JsonException or IOException)
        {
            return Never;
        }
    }

    public void Write(string path) => DurableFile.Replace(path, JsonSerializer.SerializeToUtf8Bytes(this, ScrubJson.Default.ScrubPosition));
}

[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase)]
[JsonSerializable(typeof(ScrubPosition))]
internal sealed partial class ScrubJson : JsonSerializerContext;
