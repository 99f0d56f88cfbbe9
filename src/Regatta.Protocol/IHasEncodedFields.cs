namespace Regatta.Protocol;

/// <summary>
/// A reply with pre-serialized fields that many replies share. The node appends these bytes to the rest of the serialized message, which
/// works because Protocol Buffers merges concatenated messages.
/// </summary>
internal interface IHasEncodedFields
{
    ReadOnlyMemory<byte> EncodedFields { get; }
}
