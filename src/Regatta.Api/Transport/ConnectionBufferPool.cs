using System.Buffers;
using Microsoft.AspNetCore.Connections.Features;

namespace Regatta.Api.Transport;

/// <summary>
/// Counts the web server's buffers of one connection. They include request bytes that no call has read, and so none is charged for. Flow
/// control limits those to megabytes for each connection, but not for the port. Thread-safe.
/// </summary>
internal sealed class ConnectionBufferPool(MemoryPool<byte> pool, ClientConnection connection) : MemoryPool<byte>, IMemoryPoolFeature
{
    // Buffers up to this total are not reported, so that ordinary calls do not contend for the port's counter. The memory
    // that is budgeted for each connection covers them.
    private const long TrackingThresholdBytes = 16 << 10;

    // Adding any real amount to this leaves it negative.
    private const long DisposedSentinel = long.MinValue / 2;

    private long _rentedBytes;

    public long RentedBytes => Volatile.Read(ref _rentedBytes);

    public bool HasCountedBytes => RentedBytes > TrackingThresholdBytes;

    public override int MaxBufferSize => BufferBlocks.MaxBytes;

    MemoryPool<byte> IMemoryPoolFeature.MemoryPool => this;

    public override IMemoryOwner<byte> Rent(int minBufferSize = -1)
    {
        MemoryPool<byte> source = minBufferSize > pool.MaxBufferSize ? Shared : pool;

        // The pool keeps its peak size for minutes, and nothing else can use that memory. So a burst gets ordinary arrays.
        IMemoryOwner<byte>? pooled = connection.Owner.IsOverSoftBufferLimit ? null : source.Rent(minBufferSize);
        Memory<byte> memory = pooled?.Memory ?? new byte[Math.Max(minBufferSize, BufferBlocks.DefaultBytes)];
        AddBytes(memory.Length);
        return new RentedBlock(memory, pooled, this);
    }

    /// <summary>Stops counting. Buffers can still be rented and returned.</summary>
    protected override void Dispose(bool disposing) =>
        connection.Owner.AddBufferedBytes(-GetBytesOverThreshold(Interlocked.Exchange(ref _rentedBytes, DisposedSentinel)));

    private static long GetBytesOverThreshold(long bytes) => Math.Max(0, bytes - TrackingThresholdBytes);

    private void AddBytes(long bytes)
    {
        long total = Interlocked.Add(ref _rentedBytes, bytes);
        long change = GetBytesOverThreshold(total) - GetBytesOverThreshold(total - bytes);
        if (change > 0)
            connection.Owner.AddMemoryHolder(connection);
        if (change != 0)
            connection.Owner.AddBufferedBytes(change);
    }

    private sealed class RentedBlock(Memory<byte> memory, IMemoryOwner<byte>? pooled, ConnectionBufferPool owner) : IMemoryOwner<byte>
    {
        public Memory<byte> Memory => memory;

        public void Dispose()
        {
            owner.AddBytes(-memory.Length);
            pooled?.Dispose();
        }
    }
}
