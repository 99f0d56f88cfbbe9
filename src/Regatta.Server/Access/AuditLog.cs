using System.Text.Json;
using System.Threading.Channels;
using Microsoft.Extensions.Logging;

namespace Regatta.Server.Access;

/// <summary>
/// Writes the audit log (who made which call) to a file, one JSON object per line. At <see cref="MaxBytes"/> the file is rotated to FILE.1.
/// If writing fails, the node logs the failure and keeps serving calls. Thread-safe.
/// </summary>
internal sealed partial class AuditLog : IAsyncDisposable
{
    private const long MaxBytes = 64L << 20;
    private const int MaxWaiting = 10_000;

    /// <summary>
    /// The maximum number of refused calls logged per second. Without a limit, an unauthorized client could erase older entries by flooding
    /// the log and forcing it to rotate.
    /// </summary>
    private const int MostRefused = 10;

    private const int MostRoutines = 10_000;

    private static readonly TimeSpan RoutineInterval = TimeSpan.FromMinutes(10);

    private static readonly byte[] LineEnd = [(byte)'\n'];

    private readonly string _path;
    private readonly ILogger _logger;
    private readonly Channel<(AuditEntry Entry, TaskCompletionSource? Written)> _entries =
        Channel.CreateBounded<(AuditEntry, TaskCompletionSource?)>(new BoundedChannelOptions(MaxWaiting) { SingleReader = true });

    private readonly Lock _gate = new();
    private readonly Dictionary<(string? Site, string Host, string Call), (DateTimeOffset Written, int Omitted)> _routines = [];
    private readonly Task _writing;
    private long _second;
    private int _refused;
    private int _omitted;
    private bool _hasFailed;

    /// <param name="path">The file; appended to if it exists.</param>
    /// <param name="withWrites">Whether to also record puts, deletes and transactions.</param>
    /// <exception cref="IOException">The file cannot be opened for writing.</exception>
    /// <exception cref="UnauthorizedAccessException">The process lacks permission to write the file.</exception>
    public AuditLog(string path, bool withWrites, ILogger<AuditLog> logger)
    {
        (_path, WithWrites, _logger) = (path, withWrites, logger);
        FileStream file = Open();
        _writing = Task.Run(() => WriteAllAsync(file));
    }

    public bool WithWrites { get; }

    /// <summary>
    /// Records a refused call. Refusals above the rate limit are only counted, and the next logged refusal reports the count.
    /// </summary>
    public void AddRefused(AuditEntry entry)
    {
        lock (_gate)
        {
            long second = entry.Time.ToUnixTimeSeconds();
            if (second != _second)
                (_second, _refused) = (second, 0);
            _refused++;
            if (_refused > MostRefused
                || !_entries.Writer.TryWrite((entry.Short() with { Omitted = _omitted > 0 ? _omitted : null }, null)))
                _omitted++;
            else
                _omitted = 0;
        }
    }

    /// <summary>
    /// Records a routine call from another site. Writes at most one line every ten minutes per calling node and method, with the number of
    /// calls omitted since the previous line.
    /// </summary>
    public void AddRoutine(AuditEntry entry)
    {
        (string?, string, string) key = (entry.Site, entry.From[..Math.Max(0, entry.From.LastIndexOf(':'))], entry.Call);
        lock (_gate)
        {
            if (!_routines.TryGetValue(key, out (DateTimeOffset Written, int Omitted) last) && _routines.Count >= MostRoutines)
                _routines.Clear();
            bool isWritten = (entry.Time - last.Written).Duration() >= RoutineInterval
                && _entries.Writer.TryWrite((entry.Short() with { Omitted = last.Omitted > 0 ? last.Omitted : null }, null));
            _routines[key] = isWritten ? (entry.Time, 0) : (last.Written, last.Omitted + 1);
        }
    }

    /// <summary>Queues an entry, waiting if the queue is full. If <c>waits</c> is true, also waits until the line is written.</summary>
    public async Task AddAsync(AuditEntry entry, bool waits)
    {
        TaskCompletionSource? written = waits ? new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously) : null;
        await _entries.Writer.WriteAsync((entry.Short(), written));
        if (written is not null)
            await written.Task;
    }

    public async ValueTask DisposeAsync()
    {
        _entries.Writer.Complete();
        await _writing;
    }

    private FileStream Open() => new(_path, FileMode.Append, FileAccess.Write, FileShare.Read | FileShare.Delete);

    private async Task WriteAllAsync(FileStream? file)
    {
        List<TaskCompletionSource> written = [];
        while (await _entries.Reader.WaitToReadAsync())
        {
            try
            {
                file ??= Open();
                while (_entries.Reader.TryRead(out (AuditEntry Entry, TaskCompletionSource? Written) next))
                {
                    if (next.Written is not null)
                        written.Add(next.Written);
                    await file.WriteAsync(JsonSerializer.SerializeToUtf8Bytes(next.Entry, AuditJson.Default.AuditEntry));
                    await file.WriteAsync(LineEnd);
                }

                await file.FlushAsync();
                if (file.CanSeek && file.Length >= MaxBytes)
                {
                    await file.DisposeAsync();
                    file = null;
                    File.Move(_path, _path + ".1", overwrite: true);
                }

                _hasFailed = false;
            }
            catch (Exception e)
            {
                if (!_hasFailed)
                    LogFailed(_path, e);
                _hasFailed = true;
                // Drop the unwritten lines and release their callers, so that the node keeps serving.
                while (_entries.Reader.TryRead(out (AuditEntry Entry, TaskCompletionSource? Written) lost))
                    lost.Written?.SetResult();
            }

            written.ForEach(static entry => entry.SetResult());
            written.Clear();
        }

        if (file is not null)
            await file.DisposeAsync();
    }

    [LoggerMessage(LogLevel.Error, "Audit log {File} cannot be written. Calls are still served, but not recorded")]
    private partial void LogFailed(string file, Exception e);
}
