using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>A changelog record that is being joined from its pieces. Not thread-safe.</summary>
/// <param name="length">The length of the whole record.</param>
public sealed class JoinedRecord(int length)
{
    private readonly ByteWriter _bytes = new(length);

    public bool IsComplete => _bytes.Length >= length;

    public ReadOnlyMemory<byte> Bytes => _bytes.Detach();

    public void Append(ReadOnlySpan<byte> bytes) => bytes.CopyTo(_bytes.Reserve(bytes.Length));

    public void AppendValue(ReadOnlySpan<byte> value) => _bytes.WriteBytes(value);
}
