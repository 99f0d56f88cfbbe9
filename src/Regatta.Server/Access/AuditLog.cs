using System.Text.Json;
using System.Threading.Channels;
using Microsoft.Extensions.Logging;

namespace Regatta.Server.Access;

/// <summary>Writes one JSON object per line. If that fails, the node logs the failure and keeps serving calls. Thread-safe.</summary>
/// <remarks>
/// Only the calls of trusted callers can rotate the file. Once it is half full, refusals go to FILE.refused, and the calls of untrusted
/// callers to FILE.untrusted. A rate limit alone would only delay the loss of old lines.
/// </remarks>
internal sealed class AuditLog : IAsyncDisposable
{
    private const long MaxFileBytes = 64L << 20;
    private const int MaxQueuedLines = 10_000;

    // Refused calls that are logged per second. Anonymous and identified callers count separately, so that strangers cannot hide others.
    private const int MaxRefusalsPerSecond = 10;

    private const int MaxTrackedRoutineCalls = 10_000;

    private static readonly TimeSpan RoutineCallLogInterval = TimeSpan.FromMinutes(10);

    private readonly AuditFile _mainFile;
    private readonly AuditFile _refusedCallsFile;
    private readonly AuditFile _untrustedCallsFile;
    private readonly Channel<QueuedAuditLine> _writeQueue =
        Channel.CreateBounded<QueuedAuditLine>(new BoundedChannelOptions(MaxQueuedLines) { SingleReader = true });
    private readonly Lock _gate = new();
    private readonly Dictionary<RoutineCallKey, (DateTimeOffset Written, int Omitted)> _lastLoggedRoutineCalls = [];
    private readonly Dictionary<bool, (long Second, int Count, int Omitted)> _refusalRateByIsAnonymous = [];
    private readonly Task _writeLoop;

    /// <param name="path">The file; appended to if it exists.</param>
    /// <param name="includesWrites">Whether to also record puts, deletes and transactions.</param>
    /// <exception cref="IOException">The file cannot be opened for writing.</exception>
    /// <exception cref="UnauthorizedAccessException">The process lacks permission to write the file.</exception>
    public AuditLog(string path, bool includesWrites, ILogger<AuditLog> logger)
    {
        IncludesWrites = includesWrites;
        _mainFile = new AuditFile(path, MaxFileBytes, logger);
        _refusedCallsFile = new AuditFile(path + ".refused", MaxFileBytes, logger);
        _untrustedCallsFile = new AuditFile(path + ".untrusted", MaxFileBytes, logger);
        _mainFile.Open();
        _writeLoop = Task.Run(WriteAllAsync);
    }

    public bool IncludesWrites { get; }

    /// <summary>Refusals above the rate limit are only counted, and the next logged refusal reports the count.</summary>
    public void AddRefused(AuditEntry entry)
    {
        lock (_gate)
        {
            bool isAnonymous = entry is { Who: "", Site: null or "" };
            (long lastSecond, int count, int omitted) = _refusalRateByIsAnonymous.GetValueOrDefault(isAnonymous);
            long second = entry.Time.ToUnixTimeSeconds();
            count = second == lastSecond ? count + 1 : 1;
            _refusalRateByIsAnonymous[isAnonymous] =
                (second, count, count <= MaxRefusalsPerSecond && TryAdd(entry, omitted, _refusedCallsFile) ? 0 : omitted + 1);
        }
    }

    /// <summary>
    /// Records a routine call from another site. Writes at most one line every ten minutes per calling node, method and result, with
    /// the number of calls omitted since the previous line.
    /// </summary>
    /// <param name="site">The name in the calling node's certificate. A relay can vary <see cref="AuditEntry.Site"/> at will.</param>
    public void AddThrottled(AuditEntry entry, string? site)
    {
        RoutineCallKey key = new(site, entry.From[..Math.Max(0, entry.From.LastIndexOf(':'))], entry.Call, entry.Result);
        lock (_gate)
        {
            if (!_lastLoggedRoutineCalls.TryGetValue(key, out (DateTimeOffset Written, int Omitted) last)
                && _lastLoggedRoutineCalls.Count >= MaxTrackedRoutineCalls)
                _lastLoggedRoutineCalls.Clear();
            bool isWritten = (entry.Time - last.Written).Duration() >= RoutineCallLogInterval
                && TryAdd(entry, last.Omitted, _untrustedCallsFile);
            _lastLoggedRoutineCalls[key] = isWritten ? (entry.Time, 0) : (last.Written, last.Omitted + 1);
        }
    }

    /// <summary>Waits if the queue is full.</summary>
    /// <param name="isTrusted">Whether the line may cause a rotation of the main file.</param>
    public async Task AddAsync(AuditEntry entry, bool waitForWrite, bool isTrusted)
    {
        TaskCompletionSource? written = waitForWrite ? new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously) : null;
        await _writeQueue.Writer.WriteAsync(
            new QueuedAuditLine(entry.TruncateFields(), isTrusted ? _mainFile : _untrustedCallsFile, written));
        if (written is not null)
            await written.Task;
    }

    public async ValueTask DisposeAsync()
    {
        _writeQueue.Writer.Complete();
        await _writeLoop;
        _mainFile.Dispose();
        _refusedCallsFile.Dispose();
        _untrustedCallsFile.Dispose();
    }

    private bool TryAdd(AuditEntry entry, int omitted, AuditFile overflowFile) =>
        _writeQueue.Writer.TryWrite(
            new QueuedAuditLine(entry.TruncateFields() with { Omitted = omitted > 0 ? omitted : null }, overflowFile, Written: null));

    private async Task WriteAllAsync()
    {
        while (await _writeQueue.Reader.WaitToReadAsync())
        {
            while (_writeQueue.Reader.TryRead(out QueuedAuditLine line))
            {
                AuditFile file = _mainFile.IsHalfFull ? line.FileIfMainIsHalfFull : _mainFile;
                file.Add(JsonSerializer.SerializeToUtf8Bytes(line.Entry, AuditJson.Default.AuditEntry));
                if (line.Written is null)
                    continue;
                file.Flush();
                line.Written.SetResult();
            }

            _mainFile.Flush();
            _refusedCallsFile.Flush();
            _untrustedCallsFile.Flush();
        }
    }

    /// <param name="FileIfMainIsHalfFull">The file that takes the line if the main file is half full.</param>
    private readonly record struct QueuedAuditLine(AuditEntry Entry, AuditFile FileIfMainIsHalfFull, TaskCompletionSource? Written);

    private readonly record struct RoutineCallKey(string? Site, string Host, string Call, string Result);
}
