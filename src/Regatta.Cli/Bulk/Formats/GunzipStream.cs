using System.Buffers;
using System.IO.Compression;
using Regatta.Cli.Input;
using Regatta.Protocol;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>Decompresses a gzip file of one or more members. <see cref="GZipStream"/> would accept one that is cut short.</summary>
/// <param name="name">The input's name, for errors.</param>
internal sealed class GunzipStream(ReadBuffer compressed, string name) : NonSeekableStream
{
    private readonly GZipDecoder _decoder = new();
    private bool _isBetweenMembers;

    public static ReadOnlySpan<byte> Magic => [0x1F, 0x8B];

    public override bool CanRead => true;

    /// <exception cref="IOException">The file is damaged or incomplete.</exception>
    public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        while (true)
        {
            await compressed.FillAsync(minBytes: 1, cancellationToken);
            bool hasInput = !compressed.Unread.IsEmpty;
            if (!hasInput && _isBetweenMembers)
                return 0;
            int count = Decompress(buffer.Span);
            if (count > 0)
                return count;
            if (!hasInput && !_isBetweenMembers)
                throw new IOException($"{name} is a gzip file that ends early; copy or download it again");
        }
    }

    protected override void Dispose(bool disposing)
    {
        _decoder.Dispose();
        base.Dispose(disposing);
    }

    private int Decompress(Span<byte> target)
    {
        OperationStatus status = _decoder.Decompress(compressed.Unread.Span, target, out int consumed, out int written);
        if (status == OperationStatus.InvalidData)
            throw new IOException($"{name} is a damaged gzip file; copy or download it again");
        compressed.Advance(consumed);
        _isBetweenMembers = status == OperationStatus.Done;
        if (_isBetweenMembers)
            _decoder.Reset();
        return written;
    }
}
