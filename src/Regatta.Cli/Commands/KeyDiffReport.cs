using System.Text;
using Regatta.Cli.Files;

namespace Regatta.Cli.Commands;

/// <summary>Prints a list of changes as a diff. With --output, prints only each key and the kind of change.</summary>
internal sealed class KeyDiffReport(CommandInvocation run, KeyFolder folder, IReadOnlyList<KeyDiff> changes)
{
    public static string[] OutputColumns { get; } = ["change", "key"];

    public string ChangeCountsText => changes.Count == 0 ? "no changes" : FormatChangeCounts(kind => Count(kind));

    public IEnumerable<object[]> Rows =>
        changes.Select(change => (object[])[change.Kind.ToString().ToLowerInvariant(), folder.FullKey(change.Key)]);

    public static string FormatChangeCounts(Func<ChangeKind, long> count) =>
        $"{count(ChangeKind.Create)} to create, {count(ChangeKind.Update)} to update, {count(ChangeKind.Delete)} to delete";

    /// <summary>Prints the diff as the result that the user has asked for, and so with its values.</summary>
    public Task PrintAsync() => PrintAsync(withValues: true);

    /// <returns>True if the caller should make the changes, or false for a dry run.</returns>
    public async Task<bool> ConfirmAsync(ConfirmationPrompt confirmation, IEnumerable<string> plan, bool prompt, CancellationToken token)
    {
        if (confirmation.IsDryRun(run))
        {
            await PrintAsync(run.PlanShowsValues(run.Context.OutputIsTerminal));
        }
        else
        {
            bool isTerminal = run.Context.IsStderrTerminal;
            run.Context.StandardError.Write(FormatDiff(isTerminal, run.PlanShowsValues(isTerminal)));
            if (prompt)
                return await confirmation.ConfirmAsync(run, plan, "yes", token);
        }

        ConfirmationPrompt.PrintPlan(run, plan);
        return !confirmation.IsDryRun(run);
    }

    public Task PrintResultAsync(ulong revision) => run.PrintFieldsAsync(("revision", revision),
        ("created", Count(ChangeKind.Create)), ("updated", Count(ChangeKind.Update)), ("deleted", Count(ChangeKind.Delete)));

    private int Count(ChangeKind kind) => changes.Count(change => change.Kind == kind);

    private Task PrintAsync(bool withValues)
    {
        if (run.HasOutputFormat)
            return run.PrintRowsAsync(OutputColumns, Rows);
        return run.Context.PrintAsync(output => Encoding.UTF8.GetBytes(FormatDiff(run.Context.OutputIsTerminal, withValues), output));
    }

    private string FormatDiff(bool isTerminal, bool withValues) =>
        DiffText.Format(folder, changes, withValues, withColors: isTerminal && !run.Context.IsColorDisabled);
}
