namespace Regatta.Server.Kv.Watches;

/// <summary>Limits the events that all watch streams have collected, to send each revision in one message. Thread-safe.</summary>
internal sealed class WatchBufferBudget(long maxBytes)
{
    private readonly Lock _gate = new();
    private long _usedBytes;

    /// <summary>Changes the bytes that one stream holds. If they do not fit, it holds nothing afterwards, and must end.</summary>
    /// <exception cref="ServerException">
    /// UNAVAILABLE if other streams hold the memory, so that the client resumes its watches. RESOURCE_EXHAUSTED if that cannot help.
    /// </exception>
    public void Resize(ref long heldBytes, long bytes)
    {
        if (heldBytes == bytes)
            return;
        lock (_gate)
        {
            _usedBytes -= heldBytes;
            heldBytes = _usedBytes + bytes <= maxBytes ? bytes : 0;
            _usedBytes += heldBytes;
        }

        if (bytes > maxBytes)
        {
            throw new ServerException(
                ErrorKind.ResourceExhausted,
                $"the watches of this stream need more than {maxBytes >> 20} MiB for one revision; set fragment, or turn off prev_kv");
        }

        if (heldBytes != bytes)
            throw ServerError.Unavailable("too many watches are receiving a large revision; watch again, or set fragment").ToException();
    }
}
