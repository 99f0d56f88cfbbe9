using System.Globalization;
using System.Runtime.CompilerServices;
using Regatta.Backups;
using Regatta.Cli.Bulk;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands;

/// <summary>Shows the progress of a backup, a verification or a restore.</summary>
internal static class BackupProgressDisplay
{
    /// <summary>Runs a long operation, and shows its progress.</summary>
    public static Task<T> ShowAsync<T>(CommandContext context, Func<IProgress<BackupProgress>, Task<T>> run)
    {
        LatestProgress latest = new();
        return ProgressDisplay.RunAsync(context, LatestProgress.Scale, latest.Share, latest.Describe, () => run(latest));
    }

    /// <summary>Holds the latest progress report of a backup operation, for the progress bar to read. Thread-safe.</summary>
    private sealed class LatestProgress : IProgress<BackupProgress>
    {
        public const long Scale = 1000;

        private volatile StrongBox<BackupProgress> _latest = new();

        public void Report(BackupProgress value) => _latest = new(value);

        public long Share() => _latest.Value is { Total: > 0 } value ? value.Done * Scale / value.Total : 0;

        public string Describe() => _latest.Value is { Table: { } table } value
            ? string.Create(CultureInfo.InvariantCulture, $"{table}: {value.Done >> 20:N0} of {value.Total >> 20:N0} MiB")
            : "waiting for the node";
    }
}
