namespace Regatta.Cli.Bulk.Formats;

/// <summary>A record of an input, or the reason why it is malformed. Its bytes are valid only until the next record is read.</summary>
/// <param name="Position">Its line or its number, counted from 1: see <see cref="ImportFormat.PositionName"/>.</param>
internal readonly record struct ParsedRecord(long Position, ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, string? Error = null)
{
    public static ParsedRecord Malformed(long position, string error) => new(position, default, default, error);
}
