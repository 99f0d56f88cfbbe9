using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Core;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.Purges;

/// <summary>
/// A request for all nodes to purge a table's history, stored in the catalogue at <c>purge/TABLE</c>. The request is never deleted, so that
/// a node still finds it after being offline for any length of time.
/// </summary>
/// <param name="Incarnation">The table's incarnation number, or 0 if the table has been deleted.</param>
/// <param name="Through">The last revision to purge. Never decreases within an incarnation.</param>
/// <param name="Id">
/// A new id for each run of the purge command. Nodes echo it in their progress reports, to prove that a report was made after that run
/// began.
/// </param>
internal sealed record PurgeOrder(string Table, long Incarnation, long Through, Guid Id)
{
    private const string Prefix = "purge/";

    [JsonIgnore]
    public long ModRevision { get; init; }

    /// <summary>Reads all purge orders from the catalogue, oldest first.</summary>
    public static PurgeOrder[] ReadAll(ITableView catalogue) =>
        [.. catalogue.ReadPrefix(Encoding.UTF8.GetBytes(Prefix), Decode).OrderBy(static order => order.ModRevision)];

    /// <summary>Whether the name refers to the purged table, its draft or one of its ring tables.</summary>
    public bool AppliesTo(string name) => name == Table || StagedTableNames.TableOf(name) == Table;

    public TxnCommand ToReplaceTxn(PurgeOrder? previous)
    {
        byte[] key = Encoding.UTF8.GetBytes(Prefix + Table);
        byte[] value = JsonSerializer.SerializeToUtf8Bytes(this, PurgeJson.Default.PurgeOrder);
        return new TxnCommand(
            [TableCatalogue.ModRevisionEquals(key, previous?.ModRevision ?? 0)], [new TxnOp.Put(key, value, WantPrevious: false)], []);
    }

    private static PurgeOrder Decode(ITableCursor cursor) =>
        JsonSerializer.Deserialize(cursor.Value, PurgeJson.Default.PurgeOrder)! with { ModRevision = cursor.Header.ModRevision };
}

[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase)]
[JsonSerializable(typeof(PurgeOrder))]
internal sealed partial class PurgeJson : JsonSerializerContext;
