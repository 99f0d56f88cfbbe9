using Regatta.Cli.Bulk;
using Regatta.Cli.Files;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Files;

/// <summary>What <c>import --prune</c> and <c>import --replace</c> share. Both treat the input as the whole content.</summary>
/// <param name="Folder">The keys that the input stands for: the whole table, or with <c>--prune</c> those under a prefix.</param>
/// <param name="MaxDeletePercent">The share of those keys that the import may remove.</param>
internal sealed record WholeTableImport(
    CommandInvocation Invocation, KeyFolder Folder, ImportInput Input, ConfirmationPrompt Confirmation, int MaxDeletePercent)
{
    public const string MaxDeleteOptionName = "--max-delete-percent";

    private readonly ImportRecordReader _reader = new(Input, Folder.Prefix, fromPosition: 1, skipMalformed: false);

    /// <summary>Reads and sorts all input. This can take minutes, so check the table and the caller's rights first.</summary>
    /// <exception cref="CommandException">The table is staged, a line is malformed, or the temporary directory is full.</exception>
    public async Task<SortedImportRecords> ReadAndSortInputAsync(CancellationToken token)
    {
        if (Invocation.Table.Contains('@', StringComparison.Ordinal) || await Invocation.IsStagedAsync(Invocation.Table, token))
        {
            throw new CommandException(
                ExitCode.Failed,
                $"cannot prune or replace table {Invocation.Table}, because it uses staged releases; nothing was changed",
                "use `regatta apply --prune --release`, or a plain import into the draft");
        }
        SortedImportRecords records = await ProgressDisplay.RunAsync(
            Invocation.Context, Input.Length, () => (Input.BytesRead, _reader.RecordCount),
            () => SortedImportRecords.ReadAndSortAsync(
                _reader, Invocation.Context.TemporaryDirectory, SortedImportRecords.DefaultSortMemoryBytes, token));
        foreach (string note in Input.Notes.Describe())
            Invocation.Warn(note);
        // Standard output has the plan alone.
        if (Confirmation.IsDryRun(Invocation))
        {
            bool showsValues = Invocation.PlanShowsValues(Invocation.Context.IsStderrTerminal);
            ConfirmationPrompt.PrintPlan(Invocation, _reader.Preview.Describe(showsValues));
        }

        return records;
    }

    /// <summary>Protects the table from an input that was cut short, which looks valid.</summary>
    public void ThrowIfTooManyDeletes(long deleteCount, long keyCount)
    {
        if (deleteCount * 100 > keyCount * MaxDeletePercent)
        {
            throw new CommandException(
                ExitCode.Failed,
                $"the import would delete {deleteCount} of {AffectedKeyCount.Format(keyCount)} in {Folder}, "
                    + $"which is more than {MaxDeletePercent} %; nothing was changed",
                $"check that {Input.Name} is complete; if it is, add "
                    + $"{MaxDeleteOptionName} {(deleteCount * 100 + keyCount - 1) / keyCount}");
        }
    }
}
