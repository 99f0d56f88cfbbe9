using System.Buffers;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol;
using Regatta.Server;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>The messages that one end of a call has received and not read yet. They are bytes, so the ends share no objects.</summary>
internal sealed class Inbox : DeserializationContext
{
    private readonly Queue<byte[]> _messages = [];
    private readonly WakeAllSignal _changed = new();
    private byte[] _current = [];
    private bool _isComplete;

    public override int PayloadLength => _current.Length;

    public bool HasMessage => _messages.Count > 0;

    /// <summary>Completes when there is a message, or there will be no more.</summary>
    public Task Readable => HasMessage || _isComplete ? Task.CompletedTask : _changed.Next;

    public static byte[] Encode<T>(T message) => message is IHasEncodedFields partly
        ? [.. ((IMessage)message).ToByteArray(), .. partly.EncodedFields.Span]
        : ((IMessage)message!).ToByteArray();

    /// <param name="message">Null ends the stream.</param>
    public void Add(byte[]? message)
    {
        if (_isComplete)
            return;
        if (message is null)
            _isComplete = true;
        else
            _messages.Enqueue(message);
        _changed.Raise();
    }

    public void Clear() => _messages.Clear();

    public T Take<T>(Marshaller<T> marshaller)
    {
        _current = _messages.Dequeue();
        return marshaller.ContextualDeserializer(this);
    }

    public override byte[] PayloadAsNewBuffer() => _current;

    public override ReadOnlySequence<byte> PayloadAsReadOnlySequence() => new(_current);
}
