using System.Text;
using Regatta.Backups;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Backups;

/// <summary>Gives the backup code access to this node's tables: lists them and takes their snapshots.</summary>
internal sealed class NodeTables(ServerOptions options, ServedTables served, IGroupHost groups) : ITableSource
{
    public string? Node => options.EffectiveNodeName;

    public Task<IReadOnlyList<string>> ListAsync(CancellationToken cancellationToken) =>
        // With those that cannot be read here: then another node must make the backup.
        Task.FromResult<IReadOnlyList<string>>(
            [.. served.Snapshot.Tables.Select(static table => table.Name), .. served.Snapshot.Faults.Keys]);

    public async Task<ICopiedTable?> CopyAsync(string table, CancellationToken cancellationToken)
    {
        if (served.Snapshot.Faults.TryGetValue(table, out ServerError? fault))
            throw new IOException(fault.Message);
        if (!served.Snapshot.TryGet(Encoding.UTF8.GetBytes(table), out ServedTable? found))
            return null;
        ITableGroup group = found.Group;
        // A node that is cut off must not pass old tables off as new.
        BarrierOutcome barrier = await group.ReadBarrierAsync(cancellationToken);
        if (!barrier.Succeeded || group.Withheld is not null)
            throw new TryAgainException($"table '{table}' cannot be read by this node: {barrier.Reason ?? group.Withheld}");
        return new Copy(await RetriedAsync(() => groups.CopyAsync(group.GroupId, group.Reader.Revision, cancellationToken)));
    }

    private static async Task<T> RetriedAsync<T>(Func<Task<T>> read)
    {
        try
        {
            return await read();
        }
        catch (Exception e) when (e is IOException or TimeoutException)
        {
            throw new TryAgainException(e.Message, e);
        }
    }

    /// <summary>Adapts a snapshot of a local table to the interface from which backups read files.</summary>
    private sealed class Copy(TableCopy copy) : ICopiedTable
    {
        public TableFiles Files { get; } = CopyMessages.Write(copy.Manifest);

        public Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken) =>
            RetriedAsync(() => copy.ReadAsync((int)part.File, (long)part.Offset, (int)part.Count, cancellationToken));

        public ValueTask DisposeAsync() => copy.DisposeAsync();
    }
}
