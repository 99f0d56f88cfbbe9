namespace Regatta.Protocol.V1;

// Watches of the same keys share the encoding of their events.
public sealed partial class WatchResponse : IHasEncodedFields
{
    internal ReadOnlyMemory<byte> EncodedEvents { get; init; }

    ReadOnlyMemory<byte> IHasEncodedFields.EncodedFields => EncodedEvents;
}
