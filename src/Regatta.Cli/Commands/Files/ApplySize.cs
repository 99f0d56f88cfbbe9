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
internal sealed class ApplySize(FilePlan plan, ApplyTransaction transaction)
{
    private const string Split = "apply one subdirectory at a time with --prefix";
    private const string Where = "on the nodes of all sites";

    private readonly int _bytes = transaction.Request.CalculateSize();

    private bool HasManyBytes => _bytes > Limits.Default.RequestBytes;

    private bool HasManyKeys => plan.Changes.Length > Limits.Default.TxnOperations;

    /// <summary>
    /// Throws if the plan exceeds the nodes' size limits. The CLI knows only the default limits. If the plan exceeds those, it sends a
    /// read-only transaction of about the same size to see whether the nodes accept it.
    /// </summary>
    public async Task ThrowIfTooLargeAsync(RegattaClient client, CancellationToken token)
    {
        try
        {
            if (HasManyBytes || HasManyKeys || plan.Changes.Any(static change => change.New?.Length > Limits.Default.ValueBytes))
                await client.Kv.TxnAsync(transaction.SizeProbe(), token);
        }
        catch (RegattaException e) when (Explain(e) is { } explained)
        {
            throw explained;
        }
    }

    /// <summary>Converts a size limit error into an error that tells the user what to do. Returns null for any other error.</summary>
    public CommandException? Explain(RegattaException refusal)
    {
        IReadOnlyDictionary<string, string> found = refusal.Metadata;
        string? part = refusal.Reason == ErrorReasons.TooLarge ? found.GetValueOrDefault("part") : null;
        if (part is "key" or "value" && int.TryParse(found.GetValueOrDefault("index"), CultureInfo.InvariantCulture, out int index)
            && index < plan.Changes.Length)
        {
            string key = plan.Seen.Folder.Describe(plan.Changes[index].Key);
            return new CommandException(
                ExitCode.Failed,
                $"cannot write {key}: the {part} has {found["bytes"]} bytes, but the limit is {found["limit"]}; nothing was written",
                $"make it smaller, or raise limits.max-{part}-bytes {Where}");
        }

        string operations = $"limits.max-txn-operations to at least {plan.Changes.Length}";
        string bytes = $"limits.max-request-bytes to at least {(_bytes >> 20) + 1}MiB";
        // If a request exceeds both the byte limit and the operation limit, the node reports only the first. Suggest raising both, so that
        // the operator has to restart the nodes only once.
        string? hint = refusal.Reason switch
        {
            ErrorReasons.RequestTooLarge => $"{Split}, or raise {bytes}{(HasManyKeys ? $" and {operations}" : "")} {Where}",
            ErrorReasons.TooManyOperations => $"{Split}, or raise {operations} {Where}",
            ErrorReasons.TooLarge when part == "reads" => $"the prefix has too many keys to check for conflicts; {Split}",
            _ => null,
        };
        string size = $"{KeyCount.Of(plan.Changes.Length)}, {_bytes} bytes";
        return hint is null ? null : new(ExitCode.Failed, $"the change ({size}) is too large for one revision; nothing was written", hint);
    }
}
