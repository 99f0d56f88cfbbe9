using System.Text.Json;
using System.Threading.Channels;
using Microsoft.Extensions.Logging;

namespace Regatta.Server.Access;

/// <summary>
/// Writes the audit log (who made which call) to a file, one JSON object per line. If writing fails, the node logs the failure and keeps
/// serving calls. Thread-safe.
/// </summary>
/// <remarks>
/// Only the calls of trusted callers can rotate the file. Once it is half full, refusals go to FILE.refused, and the calls of untrusted
/// callers to FILE.untrusted. A rate limit alone would only delay the loss of old lines.
/// </remarks>
internal sealed class AuditLog : IAsyncDisposable
{
    private const long MaxBytes = 64L << 20;
    private const int MaxWaiting = 10_000;

    // Refused calls that are logged per second. Anonymous and identified callers count separately, so that strangers cannot hide others.
    private const int MostRefused = 10;

    private const int MostRoutines = 10_000;

    private static readonly TimeSpan RoutineInterval = TimeSpan.FromMinutes(10);

    private readonly AuditFile _main;
    private readonly AuditFile _refused;
    private readonly AuditFile _untrusted;
    private readonly Channel<Line> _lines = Channel.CreateBounded<Line>(new BoundedChannelOptions(MaxWaiting) { SingleReader = true });
    private readonly Lock _gate = new();
    private readonly Dictionary<Routine, (DateTimeOffset Written, int Omitted)> _routines = [];
    private readonly Dictionary<bool, (long Second, int Count, int Omitted)> _refusals = [];
    private readonly Task _writing;

    /// <param name="path">The file; appended to if it exists.</param>
    /// <param name="withWrites">Whether to also record puts, deletes and transactions.</param>
    /// <exception cref="IOException">The file cannot be opened for writing.</exception>
    /// <exception cref="UnauthorizedAccessException">The process lacks permission to write the file.</exception>
    public AuditLog(string path, bool withWrites, ILogger<AuditLog> logger)
    {
        WithWrites = withWrites;
        _main = new AuditFile(path, MaxBytes, logger);
        _refused = new AuditFile(path + ".refused", MaxBytes, logger);
        _untrusted = new AuditFile(path + ".untrusted", MaxBytes, logger);
        _main.Open();
        _writing = Task.Run(WriteAllAsync);
    }

    public bool WithWrites { get; }

    /// <summary>
    /// Records a refused call. Refusals above the rate limit are only counted, and the next logged refusal reports the count.
    /// </summary>
    public void AddRefused(AuditEntry entry)
    {
        lock (_gate)
        {
            bool isAnonymous = entry is { Who: "", Site: null or "" };
            (long last, int count, int omitted) = _refusals.GetValueOrDefault(isAnonymous);
            long second = entry.Time.ToUnixTimeSeconds();
            count = second == last ? count + 1 : 1;
            _refusals[isAnonymous] = (second, count, count <= MostRefused && TryAdd(entry, omitted, _refused) ? 0 : omitted + 1);
        }
    }

    /// <summary>
    /// Records a routine call from another site. Writes at most one line every ten minutes per calling node, method and result, with
    /// the number of calls omitted since the previous line.
    /// </summary>
    /// <param name="site">The name in the calling node's certificate. A relay can vary <see cref="AuditEntry.Site"/> at will.</param>
    public void AddRoutine(AuditEntry entry, string? site)
    {
        Routine key = new(site, entry.From[..Math.Max(0, entry.From.LastIndexOf(':'))], entry.Call, entry.Result);
        lock (_gate)
        {
            if (!_routines.TryGetValue(key, out (DateTimeOffset Written, int Omitted) last) && _routines.Count >= MostRoutines)
                _routines.Clear();
            bool isWritten = (entry.Time - last.Written).Duration() >= RoutineInterval && TryAdd(entry, last.Omitted, _untrusted);
            _routines[key] = isWritten ? (entry.Time, 0) : (last.Written, last.Omitted + 1);
        }
    }

    /// <summary>Queues an entry, waiting if the queue is full. If <c>waits</c> is true, also waits until the line is written.</summary>
    /// <param name="isTrusted">Whether the line may cause a rotation of the main file.</param>
    public async Task AddAsync(AuditEntry entry, bool waits, bool isTrusted)
    {
        TaskCompletionSource? written = waits ? new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously) : null;
        await _lines.Writer.WriteAsync(new Line(entry.Short(), isTrusted ? _main : _untrusted, written));
        if (written is not null)
            await written.Task;
    }

    public async ValueTask DisposeAsync()
    {
        _lines.Writer.Complete();
        await _writing;
        _main.Dispose();
        _refused.Dispose();
        _untrusted.Dispose();
    }

    private bool TryAdd(AuditEntry entry, int omitted, AuditFile overflow) =>
        _lines.Writer.TryWrite(new Line(entry.Short() with { Omitted = omitted > 0 ? omitted : null }, overflow, Written: null));

    private async Task WriteAllAsync()
    {
        while (await _lines.Reader.WaitToReadAsync())
        {
            while (_lines.Reader.TryRead(out Line next))
            {
                AuditFile file = _main.IsHalfFull ? next.Overflow : _main;
                file.Add(JsonSerializer.SerializeToUtf8Bytes(next.Entry, AuditJson.Default.AuditEntry));
                if (next.Written is null)
                    continue;
                file.Flush();
                next.Written.SetResult();
            }

            _main.Flush();
            _refused.Flush();
            _untrusted.Flush();
        }
    }

    /// <param name="Overflow">The file that takes the line if the main file is half full.</param>
    private readonly record struct Line(AuditEntry Entry, AuditFile Overflow, TaskCompletionSource? Written);

    private readonly record struct Routine(string? Site, string Host, string Call, string Result);
}
