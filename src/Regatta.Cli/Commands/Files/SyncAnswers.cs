using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// Tells the server whether the <c>regatta sync --exec</c> command succeeded for a revision. Staged releases use these reports to decide
/// whether to continue.
/// </summary>
internal sealed class SyncAnswers(RegattaClient client, string table, string application)
{
    /// <summary>
    /// The latest report that the application accepted a revision, kept for resending. It is cleared when the node's reply names no
    /// release, or when the application rejects a revision.
    /// </summary>
    private AcknowledgeRequest? _open;

    /// <summary>Reports to the node that the application has accepted the revision.</summary>
    /// <returns>Null if the report was not delivered. <see cref="RepeatAsync"/> retries a report that failed.</returns>
    public Task<AcknowledgeResponse?> AcceptAsync(ulong revision, CancellationToken token)
    {
        _open = About(revision);
        return RepeatAsync(token);
    }

    /// <summary>
    /// Resends the latest report that a revision was accepted. The node may have lost the report in a restart, or the watch may have
    /// reconnected to another node. Safe to call concurrently with the other methods.
    /// </summary>
    public async Task<AcknowledgeResponse?> RepeatAsync(CancellationToken token)
    {
        if (_open is not { } answer)
            return null;
        try
        {
            AcknowledgeResponse response = await client.Releases.AcknowledgeAsync(answer, token);
            if (response.Release == 0)
                Interlocked.CompareExchange(ref _open, null, answer);
            return response;
        }
        catch (RegattaException)
        {
            return null;
        }
    }

    /// <summary>Reports to the node that the application has rejected the revision.</summary>
    /// <exception cref="RegattaException">The rejection was not stored.</exception>
    public async Task RejectAsync(ulong revision, string reason, CancellationToken token)
    {
        _open = null;
        if (About(revision) is { } answer)
            await client.Releases.AcknowledgeAsync(new AcknowledgeRequest(answer) { Rejected = true, Reason = reason }, token);
    }

    /// <summary>
    /// Creates the request with which the application accepts or rejects a revision. Returns null for revision 0, which means that the
    /// table was never written and so has no releases.
    /// </summary>
    private AcknowledgeRequest? About(ulong revision) =>
        revision == 0 ? null : new() { Table = table, Revision = (long)revision, Application = application };
}
