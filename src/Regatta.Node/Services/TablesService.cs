using System.Globalization;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>The Tables service: changes the catalogue, and answers after this node has started or removed the table.</summary>
internal sealed class TablesService(Catalogue catalogue, TableReconciler reconciler, TableAdmission admission, ServedTables served, BearerToken token, CallDeadlines deadlines)
    : Protocol.V1.Tables.TablesBase
{
    private readonly TableList _list = new(catalogue, served, token, deadlines);

    public override async Task<CreateTableResponse> Create(CreateTableRequest request, ServerCallContext context)
    {
        _list.Admit(context);
        if (request.Name.Length == 0)
            throw ErrorMessages.NameMustBeSet.ToException();
        if (TableName.Problem(request.Name) is { } problem)
            throw Rejection.Invalid(problem).ToException();
        using CallDeadline deadline = deadlines.Start(context);
        // If it exists, that is the error to report, not that there are too many.
        long number = served.Snapshot.Find(request.Name) is null
            ? await admission.RunAsync(() => CreateAsync(request.Name, deadline), deadline.Token)
            : await CreateAsync(request.Name, deadline);
        return new CreateTableResponse { Id = CatalogueKeys.GroupOf(number).ToString(CultureInfo.InvariantCulture) };
    }

    public override async Task<DeleteTableResponse> Delete(DeleteTableRequest request, ServerCallContext context)
    {
        _list.Admit(context);
        if (request.Name.Length == 0)
            throw ErrorMessages.NameMustBeSet.ToException();
        using CallDeadline deadline = deadlines.Start(context);
        long deleted = await DeleteAsync(request.Name, deadline);
        await ReconciledAsync(deleted, deadline, $"table '{request.Name}' is deleted; its data is still being removed");
        return new DeleteTableResponse();
    }

    public override Task<ListTablesResponse> List(ListTablesRequest request, ServerCallContext context) => _list.ReadAsync(context);

    /// <returns>The number of the table's incarnation.</returns>
    private async Task<long> CreateAsync(string name, CallDeadline deadline)
    {
        long epoch = catalogue.Epoch.Number;
        ProposalOutcome outcome = await catalogue.CreateAsync(name, epoch, deadline.Token);
        if (outcome.Result is not TxnResult created)
            throw Failures.Proposal(outcome, deadline);
        if (!created.Succeeded)
            throw ErrorMessages.TableExists.ToException();
        long number = CatalogueKeys.NumberOf(epoch, created.Revision);
        await ReadyAsync(name, number, deadline);
        return number;
    }

    private async Task ReadyAsync(string name, long number, CallDeadline deadline)
    {
        string fate = $"table '{name}' is created, but does not accept writes yet";
        await ReconciledAsync(CatalogueKeys.RevisionOf(number), deadline, fate);
        TableSnapshot tables = served.Snapshot;
        // The table was created, but another client has already deleted it.
        if (tables.Find(name) is { } table && table.Incarnation.Number == number)
            await AcceptsAsync(table.Group, deadline, fate);
        else if (tables.Faults.TryGetValue(name, out Rejection? fault))
            throw Done($"the table is created, but {fault.Message}", fault.Code == StatusCode.Unavailable ? StatusCode.Unknown : fault.Code);
    }

    private static async Task AcceptsAsync(ITableGroup group, CallDeadline deadline, string fate)
    {
        BarrierOutcome outcome = await group.ReadBarrierAsync(deadline.Token);
        if (outcome.Succeeded)
            return;
        // Do not use UNAVAILABLE or the group's message, which may say that the call had no effect.
        throw deadline.Token.IsCancellationRequested ? deadline.Expired(fate, WriteOutcome.Applied) : Done(fate);
    }

    private async Task ReconciledAsync(long revision, CallDeadline deadline, string fate)
    {
        try
        {
            await reconciler.WaitAsync(revision, deadline.Token);
        }
        catch (ObjectDisposedException)
        {
            throw Done("this node is stopping: " + fate);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired(fate, WriteOutcome.Applied);
        }
    }

    private static RpcException Done(string fate, StatusCode code = StatusCode.Unknown) =>
        new(new Status(code, fate), WriteOutcomes.Trailers(WriteOutcome.Applied));

    private async Task<long> DeleteAsync(string name, CallDeadline deadline)
    {
        while (true)
        {
            await Freshness.BarrierBeforeWriteAsync(catalogue.Group, deadline);
            CatalogueTable table = catalogue.Find(name) ?? throw ErrorMessages.TableToDeleteNotFound.ToException();
            ProposalOutcome outcome = await catalogue.DeleteAsync(table, deadline.Token);
            if (outcome.Result is not TxnResult deleted)
                throw Failures.Proposal(outcome, deadline);
            // Otherwise the table was deleted, and perhaps created again, between the read and the transaction: repeat.
            if (deleted.Succeeded)
                return deleted.Revision;
        }
    }
}
