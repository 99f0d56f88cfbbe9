using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// Tells the server whether the <c>regatta sync --exec</c> command succeeded for a revision. Staged releases use these reports to decide
/// whether to continue.
/// </summary>
internal sealed class SyncAnswers(RegattaClient client, string table, string application)
{
    /// <summary>The most recent acceptance. It is kept so that it can be resent for as long as a release might need it.</summary>
    private AcknowledgeRequest? _open;

    /// <returns>Null if the acceptance did not reach the node. <see cref="RepeatAsync"/> then sends it again.</returns>
    public Task<AcknowledgeResponse?> AcceptAsync(ulong revision, CancellationToken token)
    {
        _open = About(revision);
        return RepeatAsync(token);
    }

    /// <summary>
    /// Resends the latest acceptance, in case the node has restarted and lost it, or the watch has moved to another node. Safe to call
    /// concurrently with the other methods.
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

    /// <exception cref="RegattaException">The rejection was not stored.</exception>
    public async Task RejectAsync(ulong revision, string reason, CancellationToken token)
    {
        _open = null;
        if (About(revision) is { } answer)
            await client.Releases.AcknowledgeAsync(new AcknowledgeRequest(answer) { Rejected = true, Reason = reason }, token);
    }

    /// <returns>Null for a table that was never written, and so has no releases.</returns>
    private AcknowledgeRequest? About(ulong revision) =>
        revision == 0 ? null : new() { Table = table, Revision = (long)revision, Application = application };
}
