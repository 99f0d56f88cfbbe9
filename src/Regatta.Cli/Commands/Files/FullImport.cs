using Regatta.Cli.Bulk;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Files;

/// <summary>What <c>import --prune</c> and <c>import --replace</c> share. Both treat the input as the table's whole content.</summary>
/// <param name="Source">The input's name, for messages.</param>
/// <param name="MaxDeletePercent">The share of the table's keys that the import may remove.</param>
internal sealed record FullImport(Invocation Run, Stream Input, string Source, Confirmation Confirmation, int MaxDeletePercent)
{
    public const string MaxDeleteOption = "--max-delete-percent";

    public string TemporaryDirectory =>
        Run.Context.Environment.GetValueOrDefault("TMPDIR") is { Length: > 0 } directory ? directory : Path.GetTempPath();

    /// <summary>Reads and sorts all input. This can take minutes, so check the table and the caller's rights first.</summary>
    /// <exception cref="CommandException">The table is staged, a line is malformed, or the temporary directory is full.</exception>
    public async Task<SortedRecords> ReadAsync(CancellationToken token)
    {
        if (Run.Table.Contains('@', StringComparison.Ordinal) || await Run.IsStagedAsync(Run.Table, token))
        {
            throw new CommandException(
                ExitCode.Failed,
                $"cannot prune or replace table {Run.Table}, because it uses staged releases; nothing was changed",
                "use `regatta apply --prune --release`, or a plain import into the draft");
        }
        RecordReader reader = new(Input, fromLine: 1, skipMalformed: false);
        return await ProgressDisplay.RunAsync(
            Run.Context,
            Input.CanSeek ? Input.Length : null,
            () => (reader.BytesRead, reader.Lines),
            () => SortedRecords.ReadAsync(reader, Source, TemporaryDirectory, SortedRecords.DefaultMaxBytes, token));
    }

    /// <summary>Protects the table from an input that was cut short, which looks valid.</summary>
    /// <param name="deleted">The number of keys that the import would remove.</param>
    /// <param name="existing">The number of keys that the table has now.</param>
    public void ThrowIfTooManyDeletes(long deleted, long existing)
    {
        if (deleted * 100 > existing * MaxDeletePercent)
        {
            throw new CommandException(
                ExitCode.Failed,
                $"the import would delete {deleted} of {KeyCount.Of(existing)} in table {Run.Table}, "
                    + $"which is more than {MaxDeletePercent} %; nothing was changed",
                $"check that {Source} is complete; if it is, add {MaxDeleteOption} {(deleted * 100 + existing - 1) / existing}");
        }
    }
}
