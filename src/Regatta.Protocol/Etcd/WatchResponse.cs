namespace Regatta.Protocol.Etcd;

// Lets the server serialize events once, and reuse the bytes for all watches on the same keys.
public sealed partial class WatchResponse : IHasEncodedFields
{
    internal ReadOnlyMemory<byte> EncodedEvents { get; init; }

    ReadOnlyMemory<byte> IHasEncodedFields.EncodedFields => EncodedEvents;
}
