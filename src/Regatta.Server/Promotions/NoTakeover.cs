using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Promotions;

/// <summary>Refuses a takeover. For a node that knows only the native kind of upstream, which hands over instead.</summary>
internal sealed class NoTakeover : ITakeover
{
    public static readonly ServerError Error =
        ServerError.FailedPrecondition("the leader site does not run Go Regatta: leave out --from-go-regatta");

    public Task<PromotionPlan> PlanAsync(IEnumerable<PlannedTable> compared, CancellationToken deadline) => throw Error.ToException();

    public Task<Dictionary<ServedTable, long>> DrainAsync(PromoteRequest request, CancellationToken deadline) => throw Error.ToException();

    public Task ResumeForwardingWritesAsync() => Task.CompletedTask;

    public Task<PromotedTable[]> CreateRowsAsync(Dictionary<ServedTable, long> finalRevisions, CancellationToken deadline) =>
        Task.FromResult<PromotedTable[]>([]);
}
