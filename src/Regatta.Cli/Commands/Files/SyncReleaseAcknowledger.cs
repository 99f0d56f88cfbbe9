using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// Tells the server whether <c>regatta sync</c> could use a revision. Staged releases use these reports to decide whether to continue.
/// </summary>
internal sealed class SyncReleaseAcknowledger(RegattaClient client, string table, string application)
{
    /// <summary>
    /// The latest report that the application accepted a revision, kept for resending. It is cleared when the node's reply names no
    /// release, or when the application rejects a revision.
    /// </summary>
    private AcknowledgeRequest? _ackToResend;

    /// <returns>Null if the report was not delivered. <see cref="ResendAsync"/> retries a report that failed.</returns>
    public Task<AcknowledgeResponse?> ReportAcceptedAsync(ulong revision, CancellationToken token)
    {
        _ackToResend = CreateRequest(revision);
        return ResendAsync(token);
    }

    /// <summary>
    /// Resends the latest report that a revision was accepted. The node may have lost the report in a restart, or the watch may have
    /// reconnected to another node. Safe to call concurrently with the other methods.
    /// </summary>
    public async Task<AcknowledgeResponse?> ResendAsync(CancellationToken token)
    {
        if (_ackToResend is not { } request)
            return null;
        try
        {
            AcknowledgeResponse response = await client.Releases.AcknowledgeAsync(request, token);
            if (response.Release == 0)
                Interlocked.CompareExchange(ref _ackToResend, null, request);
            return response;
        }
        catch (RegattaException)
        {
            return null;
        }
    }

    /// <exception cref="RegattaException">The rejection was not stored.</exception>
    public async Task ReportRejectedAsync(ulong revision, string reason, CancellationToken token)
    {
        _ackToResend = null;
        if (CreateRequest(revision) is { } request)
            await client.Releases.AcknowledgeAsync(new AcknowledgeRequest(request) { Rejected = true, Reason = reason }, token);
    }

    /// <summary>Returns null for revision 0, which means that the table was never written and so has no releases.</summary>
    private AcknowledgeRequest? CreateRequest(ulong revision) =>
        revision == 0 ? null : new() { Table = table, Revision = (long)revision, Application = application };
}
