using System.Globalization;
using System.Runtime.CompilerServices;
using Regatta.Backups;
using Regatta.Cli.Bulk;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands;

internal static class BackupProgressDisplay
{
    public static Task<T> ShowAsync<T>(CommandContext context, Func<IProgress<BackupProgress>, Task<T>> work)
    {
        LatestProgress latest = new();
        return ProgressDisplay.RunAsync(
            context, LatestProgress.ProgressBarTotal, latest.GetScaledProgress, latest.Describe, () => work(latest));
    }

    /// <summary>Thread-safe.</summary>
    private sealed class LatestProgress : IProgress<BackupProgress>
    {
        public const long ProgressBarTotal = 1000;

        private volatile StrongBox<BackupProgress> _latest = new();

        public void Report(BackupProgress value) => _latest = new(value);

        public long GetScaledProgress() =>
            _latest.Value is { TotalBytes: > 0 } value ? value.DoneBytes * ProgressBarTotal / value.TotalBytes : 0;

        public string Describe() => _latest.Value is { Table: { } table } value
            ? string.Create(CultureInfo.InvariantCulture, $"{table}: {value.DoneBytes >> 20:N0} of {value.TotalBytes >> 20:N0} MiB")
            : "waiting for the node";
    }
}
