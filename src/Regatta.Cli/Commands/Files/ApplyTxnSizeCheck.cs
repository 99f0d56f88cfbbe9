using System.Globalization;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Core.Admission;
using Regatta.Protocol.Channels;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// Checks that the changes planned by <c>regatta apply</c> fit into one transaction. If they do not, tells the user which server limits to
/// raise.
/// </summary>
internal sealed class ApplyTxnSizeCheck(FileApplyPlan plan, FileApplyTxnBuilder transaction)
{
    private const string SplitHint = "apply one subdirectory at a time with --prefix";
    private const string OnAllNodesHint = "on the nodes of all sites";

    private readonly int _requestBytes = transaction.Request.CalculateSize();

    private bool ExceedsByteLimit => _requestBytes > Limits.Default.MaxRequestBytes;

    private bool ExceedsOperationLimit => plan.Changes.Length > Limits.Default.MaxTxnOperations;

    /// <summary>
    /// Throws if the plan exceeds the nodes' size limits. The CLI knows only the default limits. If the plan exceeds those, it sends a
    /// read-only transaction of about the same size to see whether the nodes accept it.
    /// </summary>
    public async Task ThrowIfTooLargeAsync(RegattaClient client, CancellationToken token)
    {
        try
        {
            if (ExceedsByteLimit || ExceedsOperationLimit
                || plan.Changes.Any(static change => change.NewValue?.Length > Limits.Default.MaxValueBytes))
                await client.Kv.TxnAsync(transaction.CreateSizeLimitProbeTxn(), token);
        }
        catch (RegattaException e) when (TranslateError(e) is { } error)
        {
            throw error;
        }
    }

    /// <summary>Converts a size limit error into an error that tells the user what to do. Returns null for any other error.</summary>
    public CommandException? TranslateError(RegattaException error)
    {
        IReadOnlyDictionary<string, string> metadata = error.Metadata;
        string? part = error.Reason == ErrorReasons.TooLarge ? metadata.GetValueOrDefault("part") : null;
        if (part is "key" or "value" && int.TryParse(metadata.GetValueOrDefault("index"), CultureInfo.InvariantCulture, out int index)
            && index < plan.Changes.Length)
        {
            string key = plan.BaseState.Folder.FormatKey(plan.Changes[index].Key);
            return new CommandException(
                ExitCode.Failed,
                $"cannot write {key}: the {part} has {metadata["bytes"]} bytes, but the limit is {metadata["limit"]}; nothing was written",
                $"make it smaller, or raise limits.max-{part}-bytes {OnAllNodesHint}");
        }

        string operations = $"limits.max-txn-operations to at least {plan.Changes.Length}";
        string bytes = $"limits.max-request-bytes to at least {(_requestBytes >> 20) + 1}MiB";
        // If a request exceeds both the byte limit and the operation limit, the node reports only the first. Suggest raising both, so that
        // the operator has to restart the nodes only once.
        string? hint = error.Reason switch
        {
            ErrorReasons.RequestTooLarge =>
                $"{SplitHint}, or raise {bytes}{(ExceedsOperationLimit ? $" and {operations}" : "")} {OnAllNodesHint}",
            ErrorReasons.TooManyOperations => $"{SplitHint}, or raise {operations} {OnAllNodesHint}",
            ErrorReasons.TooLarge when part == "reads" => $"the prefix has too many keys to check for conflicts; {SplitHint}",
            _ => null,
        };
        string size = $"{AffectedKeyCount.Format(plan.Changes.Length)}, {_requestBytes} bytes";
        return hint is null ? null : new(ExitCode.Failed, $"the change ({size}) is too large for one revision; nothing was written", hint);
    }
}
