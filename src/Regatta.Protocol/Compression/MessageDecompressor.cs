namespace Regatta.Protocol.Compression;

/// <summary>
/// Base class of the decompressors (gzip, snappy, zstd) for gRPC messages. An instance decodes one message. Not thread-safe.
/// </summary>
internal abstract class MessageDecompressor : IDisposable
{
    /// <summary>Decodes the next bytes of the message into the buffer, whose length must be at least 1.</summary>
    /// <returns>Number of bytes written; 0 only after the whole message was decoded and is complete.</returns>
    /// <exception cref="InvalidDataException">The input is damaged or ends early.</exception>
    public abstract int Read(Span<byte> buffer);

    public abstract void Dispose();
}
