using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class StagedReleaseDetector
{
    /// <summary>Whether the table uses staged releases. Also false if the caller has no permission to find out.</summary>
    public static async Task<bool> IsStagedAsync(this CommandInvocation run, string table, CancellationToken token)
    {
        try
        {
            await run.Client.Releases.StatusAsync(new ReleaseStatusRequest { Table = table }, token);
            return true;
        }
        catch (RegattaException e) when (e.Kind == FailureKind.Refused)
        {
            return false;
        }
    }
}
