using Regatta.Backups;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>The last step of <c>regatta backup restore</c>: restores the backup's quotas if the site has none.</summary>
internal static class QuotaRestore
{
    /// <summary>A failure produces only a warning, because the tables have already been restored.</summary>
    public static async Task RunAsync(CommandInvocation run, StoredBackup backup, CancellationToken token)
    {
        if (backup.Manifest.AnyCatalogue?.Quotas is not { } json)
            return;
        QuotaList quotas = QuotaList.Parser.ParseJson(json);
        try
        {
            if (await run.Client.Quotas.ListAsync(token) is not { Sizes.Count: 0, Rates.Count: 0 })
                return;
            foreach (SizeQuota quota in quotas.Sizes.Where(IsForRestoredTables))
                await run.Client.Quotas.SetSizeAsync(quota, token);
            foreach (WriteRate rate in quotas.Rates)
                await run.Client.Quotas.SetRateAsync(rate, token);
            run.Warn($"the quotas of backup {backup.Id} are installed", "see `regatta limit list`");
        }
        catch (RegattaException e)
        {
            run.Warn(
                $"not all quotas of backup {backup.Id} are installed: {e.Message}",
                $"set them with `regatta limit set`: {json}");
        }

        bool IsForRestoredTables(SizeQuota quota) =>
            quota.Table.EndsWith('*') || backup.Manifest.Tables.Any(table => table.Name == quota.Table);
    }
}
