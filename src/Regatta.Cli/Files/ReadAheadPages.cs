using System.Threading.Channels;
using Google.Protobuf;
using Regatta.Platform;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Files;

/// <summary>
/// Keeps a range stream moving while its consumer waits, because a node ends a stream that is not read for <c>api.stall-timeout</c>. Pages
/// that the consumer does not take in time go to a temporary file. Not thread-safe.
/// </summary>
internal sealed class ReadAheadPages : IAsyncEnumerator<RangeResponse>
{
    private const int MaxPagesInMemory = 2;

    /// <summary>How long a page waits for the consumer. This also limits how fast the file grows.</summary>
    private static readonly TimeSpan MaxPageWait = TimeSpan.FromMilliseconds(250);

    private readonly Channel<Func<RangeResponse>> _takePage = Channel.CreateUnbounded<Func<RangeResponse>>();
    private readonly SemaphoreSlim _freeMemorySlots = new(MaxPagesInMemory);
    private readonly CancellationTokenSource _stopping;
    private readonly string _directory;
    private readonly TimeProvider _clock;
    private readonly Task _reading;
    private FileStream? _file;
    private long _fileBytes;

    /// <param name="directory">Where to put the temporary file, which disappears with the process.</param>
    public ReadAheadPages(
        Func<CancellationToken, IAsyncEnumerable<RangeResponse>> openStream, string directory, TimeProvider clock, CancellationToken token)
    {
        _stopping = CancellationTokenSource.CreateLinkedTokenSource(token);
        _directory = directory;
        _clock = clock;
        _reading = ReadAllAsync(openStream(_stopping.Token), _stopping.Token);
    }

    public RangeResponse Current { get; private set; } = new();

    public async ValueTask<bool> MoveNextAsync()
    {
        _stopping.Token.ThrowIfCancellationRequested();
        while (await _takePage.Reader.WaitToReadAsync())
        {
            if (!_takePage.Reader.TryRead(out Func<RangeResponse>? take))
                continue;
            Current = take();
            return true;
        }

        // Throws the stream's error, if there was one.
        await _reading;
        return false;
    }

    public async ValueTask DisposeAsync()
    {
        await _stopping.CancelAsync();
        await _reading.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _stopping.Dispose();
        _freeMemorySlots.Dispose();
        if (_file is not null)
            await _file.DisposeAsync();
    }

    private async Task ReadAllAsync(IAsyncEnumerable<RangeResponse> pages, CancellationToken token)
    {
        try
        {
            Task slot = _freeMemorySlots.WaitAsync(token);
            await foreach (RangeResponse page in pages)
            {
                await slot.WaitAsync(MaxPageWait, _clock, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                token.ThrowIfCancellationRequested();
                if (!slot.IsCompleted && TryQueueInFile(page))
                    continue;
                await slot;
                QueueInMemory(page);
                slot = _freeMemorySlots.WaitAsync(token);
            }
        }
        finally
        {
            _takePage.Writer.Complete();
        }
    }

    private void QueueInMemory(RangeResponse page) => _takePage.Writer.TryWrite(() =>
    {
        _freeMemorySlots.Release();
        return page;
    });

    /// <returns>False if the directory is full or read-only. The stream then has to wait for the consumer.</returns>
    private bool TryQueueInFile(RangeResponse page)
    {
        byte[] encoded = page.ToByteArray();
        (long offset, int length) = (_fileBytes, encoded.Length);
        try
        {
            _file ??= FileModes.CreateTemporary(_directory);
            RandomAccess.Write(_file.SafeFileHandle, encoded, offset);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            return false;
        }

        _fileBytes += length;
        return _takePage.Writer.TryWrite(() => ReadFromFile(offset, length));
    }

    private RangeResponse ReadFromFile(long offset, int length)
    {
        byte[] encoded = new byte[length];
        for (int filled = 0; filled < length;)
        {
            int count = RandomAccess.Read(_file!.SafeFileHandle, encoded.AsSpan(filled), offset + filled);
            if (count == 0)
                throw new EndOfStreamException($"a temporary file in {_directory} was truncated");
            filled += count;
        }

        return RangeResponse.Parser.ParseFrom(encoded);
    }
}
