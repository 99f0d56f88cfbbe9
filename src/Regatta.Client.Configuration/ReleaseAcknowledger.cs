using Regatta.Protocol.V1Ext;

namespace Regatta.Client.Configuration;

/// <summary>
/// Tells the site whether the application accepted or rejected new settings. Staged releases use these reports to decide whether to
/// continue. Not thread-safe.
/// </summary>
internal sealed class ReleaseAcknowledger(RegattaConfigurationOptions options)
{
    private AcknowledgeRequest? _pendingAck;

    /// <summary>Records whether the application accepted a revision's settings. <c>SendAsync</c> later reports this to the site.</summary>
    /// <param name="rejection">Why the settings were rejected, or null if they were accepted.</param>
    public void RecordVerdict(ulong revision, string? rejection) => _pendingAck = revision == 0 ? null : new AcknowledgeRequest
    {
        Table = options.Table,
        Revision = (long)revision,
        Application = options.Application,
        Rejected = rejection is not null,
        Reason = rejection is null ? "" : $"invalid settings: {rejection}",
    };

    /// <summary>
    /// Tells the site whether the latest settings were accepted or rejected. While a release is in progress, each call resends this report,
    /// because the client might have failed over to another node.
    /// </summary>
    /// <returns>The error if a rejection could not be delivered; otherwise null.</returns>
    public async Task<string?> SendAsync(RegattaClient client, CancellationToken token)
    {
        if (_pendingAck is not { } request)
            return null;
        try
        {
            if ((await client.Releases.AcknowledgeAsync(request, token)).Release == 0)
                _pendingAck = null;
            return null;
        }
        catch (RegattaException e)
        {
            return request.Rejected ? e.Message : null;
        }
    }
}
