namespace Regatta.Api.Transport;

/// <summary>The limits on the connections, calls and memory of one listening port.</summary>
/// <param name="Connections">Maximum number of open connections.</param>
/// <param name="Bytes">Approximate limit on the total memory of all pending calls, as <see cref="CallMemory"/> counts it.</param>
/// <param name="Streams">Maximum number of concurrent calls on one connection.</param>
/// <param name="RequestBytes">Maximum size of a request, in bytes.</param>
internal sealed record ConnectionLimits(int Connections, long Bytes, int Streams, long RequestBytes)
{
    /// <summary>Memory of a connection without calls; measured: 25 KB.</summary>
    private const long ConnectionBytes = 32 << 10;

    /// <summary>Maximum number of sockets, including connections that are being closed to make room.</summary>
    public int Sockets => Connections + (Connections / 8) + 8;

    /// <summary>The limits of a port that has this much memory and so many file descriptors.</summary>
    /// <param name="connections">0: as many as the files and half of the memory allow.</param>
    /// <param name="streams">The most calls on a connection, if the memory allows that many.</param>
    public static ConnectionLimits Of(long bytes, long files, long connections, long streams, long requestBytes)
    {
        if (connections == 0)
            connections = Math.Min(files, bytes / 2 / ConnectionBytes);
        // One connection must not use up the memory with waiting calls.
        streams = Math.Min(streams, bytes / ClientConnection.Share / CallMemory.Least);
        return new ConnectionLimits((int)Math.Max(connections, 8), bytes, (int)Math.Max(streams, 1), requestBytes);
    }
}
