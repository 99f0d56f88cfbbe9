using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv;
using Regatta.Server.Leadership;
using Regatta.Tables;
using AccessRule = Regatta.Server.Access.AccessRule;

namespace Regatta.Server.Features.Quotas;

/// <summary>
/// Changing a quota requires the admin right on all tables. A table's quota protects the other tables, so the administrator of just that
/// table must not be able to raise it. Thread-safe.
/// </summary>
internal sealed class QuotaAdmin(
    Authorizer access, TableCatalogue catalogue, ServedTables served, WriteGate gate, QuotaCache quotas, TableSizeMonitor sizes,
    DryRunProposals dryRuns, CallDeadlinePool deadlines, TimeProvider time)
{
    private static readonly TimeSpan SizeScanTimeout = TimeSpan.FromSeconds(1);


    private static readonly ServerError NotLeaderSiteError = ServerError.FailedPrecondition(
        "table size and write rate limits can be changed only at the leader site; send the request to one of its nodes");

    public async Task<QuotaChanged> SetAsync(Call call, SizeQuota quota)
    {
        AdmitChange(call, $"the quota of {quota.Table.Abbreviate()}: {quota.MaxBytes} bytes");
        if (QuotaValidation.FindProblem(quota) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        bool isPattern = quota.Table.EndsWith('*');
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        // Deleting a table does not delete its quota. So an existing quota can be changed or removed even if the table is gone.
        if (!isPattern && catalogue.Find(quota.Table) is null && !quotas.Current.SizeQuotasByTable.ContainsKey(quota.Table))
            throw ServerError.TableNotFound(quota.Table).ToException();
        return await ChangeAsync(call, QuotaRecords.ToCommand(quota), deadline);
    }

    public async Task<QuotaChanged> SetAsync(Call call, WriteRate rate)
    {
        AdmitChange(call, $"the rate of {rate.Who.Abbreviate()}: {rate.WritesPerSecond} writes and {rate.BytesPerSecond} bytes per second");
        if (QuotaValidation.FindProblem(rate) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        using CallDeadline deadline = deadlines.Start(call);
        return await ChangeAsync(call, QuotaRecords.ToCommand(rate), deadline);
    }

    /// <summary>
    /// Lists the size quotas of the tables that the caller can read, and the write rate limits that apply to the caller. A caller that can
    /// read all tables gets all rate limits.
    /// </summary>
    /// <param name="changes">Changes of size quotas to check against the tables' sizes.</param>
    public async Task<QuotaList> ListAsync(Call call, IReadOnlyCollection<SizeQuota> changes)
    {
        access.AuthorizeListing(call);
        if (changes.Count > 0)
            AdmitChange(call, $"a check of {changes.Count} quotas");
        served.ThrowIfNoCatalogue();
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        await sizes.StartTrackingAsync().WaitAsync(SizeScanTimeout, time, deadline.Token)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        bool canReadAll = access.Allows(call, RequiredAccess.ReadAll(AccessRule.AllTables));
        string caller = access.GetCaller(call).Name;
        return new QuotaList
        {
            Sizes = { sizes.GetUsage().Where(quota => access.Allows(call, RequiredAccess.ReadAll(quota.Table))) },
            Rates = { quotas.Current.ToMessage().Rates.Where(rate => canReadAll || Placement.Matches(rate.Who, caller)) },
            Exceeded = { changes.Count > 0 ? await FindExceededAsync(changes, deadline) : [] },
        };
    }

    private async Task<List<SizeQuota>> FindExceededAsync(IEnumerable<SizeQuota> changes, CallDeadline deadline)
    {
        try
        {
            return await sizes.FindExceededAsync(quotas.Current.With(changes), deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError("the tables could not be measured in time; set a later deadline");
        }
    }

    private void AdmitChange(Call call, string subject)
    {
        access.AuthorizeQuotaChange(call, subject);
        access.CheckTablesToken(call);
        served.ThrowIfClosed();
        gate.ThrowIfHoldingWrites();
        if (!gate.IsLeaderSite)
            throw NotLeaderSiteError.ToException();
    }

    private async Task<QuotaChanged> ChangeAsync(Call call, TableCommand change, CallDeadline deadline)
    {
        await dryRuns.EndIfDryRunAsync(call, catalogue.Group, change, deadline);
        ProposalOutcome outcome =
            await gate.AwaitAndConfirmWitnessLeaseAsync(catalogue.Group.ProposeAsync(change, deadline.Token), deadline);
        if (outcome.Result is PutResult or DeleteRangeResult)
            return new QuotaChanged { Revision = (ulong)outcome.Result.Revision };
        throw RaftErrors.FromProposal(outcome, deadline);
    }
}
