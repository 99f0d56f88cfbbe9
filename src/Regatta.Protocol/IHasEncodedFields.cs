namespace Regatta.Protocol;

/// <summary>
/// A reply of which some fields are already encoded, because many replies have the same ones. The node appends them to the encoding of the
/// other fields; in Protocol Buffers that merges both.
/// </summary>
internal interface IHasEncodedFields
{
    ReadOnlyMemory<byte> EncodedFields { get; }
}
