using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Core;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Operations.Purges;

/// <summary>
/// Tells all nodes to purge a table, at the catalogue's key <c>purge/TABLE</c>. It is never deleted: a node may be offline for any time.
/// </summary>
/// <param name="Incarnation">The number of the table's incarnation; 0: the table was deleted.</param>
/// <param name="Through">The last revision to purge. Never decreases within an incarnation.</param>
/// <param name="Id">New with each run of the command. A report that repeats it was made after that run began.</param>
internal sealed record PurgeOrder(string Table, long Incarnation, long Through, Guid Id)
{
    private const string Prefix = "purge/";

    /// <summary>The catalogue revision that wrote it.</summary>
    [JsonIgnore]
    public long Written { get; init; }

    /// <summary>All orders, the latest last.</summary>
    public static PurgeOrder[] ReadAll(ITableView catalogue)
    {
        List<PurgeOrder> orders = [];
        using ITableCursor cursor = catalogue.Scan(KeyRange.WithPrefix(Encoding.UTF8.GetBytes(Prefix)));
        while (cursor.MoveNext())
        {
            PurgeOrder stored = JsonSerializer.Deserialize(cursor.Value, PurgeJson.Default.PurgeOrder)!;
            orders.Add(stored with { Written = cursor.Header.ModRevision });
        }

        return [.. orders.OrderBy(static order => order.Written)];
    }

    /// <summary>Whether a name is this table's, or that of a draft or ring that it once had.</summary>
    public bool Concerns(string name) => name == Table || StagedName.TableOf(name) == Table;

    /// <summary>The write that stores this order. It fails unless <paramref name="former"/> is still the table's order.</summary>
    public TxnCommand Replacing(PurgeOrder? former)
    {
        byte[] key = Encoding.UTF8.GetBytes(Prefix + Table);
        byte[] value = JsonSerializer.SerializeToUtf8Bytes(this, PurgeJson.Default.PurgeOrder);
        return new TxnCommand([TableCatalogue.Same(key, former?.Written ?? 0)], [new TxnOp.Put(key, value, WantPrevious: false)], []);
    }
}

/// <summary>The generated JSON serializer for purge orders.</summary>
[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase)]
[JsonSerializable(typeof(PurgeOrder))]
internal sealed partial class PurgeJson : JsonSerializerContext;
