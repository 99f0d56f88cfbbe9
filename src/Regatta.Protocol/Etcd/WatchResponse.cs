namespace Regatta.Protocol.Etcd;

// Watches of the same keys share the encoding of their events.
public sealed partial class WatchResponse : IHasEncodedFields
{
    internal ReadOnlyMemory<byte> EncodedEvents { get; init; }

    ReadOnlyMemory<byte> IHasEncodedFields.EncodedFields => EncodedEvents;
}
