using Regatta.Protocol.V1Ext;

namespace Regatta.Client.Configuration;

/// <summary>Tells the site whether the settings were valid, as evidence for a staged release. Not thread-safe.</summary>
internal sealed class Acknowledger(RegattaConfigurationOptions options)
{
    private AcknowledgeRequest? _unsent;

    /// <param name="rejection">Null if the settings were accepted.</param>
    public void Note(ulong revision, string? rejection) => _unsent = revision == 0 ? null : new AcknowledgeRequest
    {
        Table = options.Table,
        Revision = (long)revision,
        Application = options.Application,
        Rejected = rejection is not null,
        Reason = rejection is null ? "" : $"invalid settings: {rejection}",
    };

    /// <summary>Sends the latest answer, until its release has ended. Another node may serve the application by the next call.</summary>
    /// <returns>Why a rejection did not reach the site; otherwise null.</returns>
    public async Task<string?> SendAsync(RegattaClient client, CancellationToken token)
    {
        if (_unsent is not { } answer)
            return null;
        try
        {
            if ((await client.Releases.AcknowledgeAsync(answer, token)).Release == 0)
                _unsent = null;
            return null;
        }
        catch (RegattaException e)
        {
            return answer.Rejected ? e.Message : null;
        }
    }
}
