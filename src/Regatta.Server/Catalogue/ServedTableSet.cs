using System.Collections.Frozen;
using System.Diagnostics.CodeAnalysis;
using System.IO.Hashing;
using System.Text;

namespace Regatta.Server.Catalogue;

/// <summary>
/// An immutable map of the tables that a node serves at one time; it holds none of their data. Tables are looked up by the UTF-8 bytes of
/// their names, as requests carry them, which allocates no string.
/// </summary>
internal sealed class ServedTableSet
{
    private readonly FrozenDictionary<byte[], ServedTable>.AlternateLookup<ReadOnlySpan<byte>> _byName;

    private readonly FrozenDictionary<byte[], ServerError>.AlternateLookup<ReadOnlySpan<byte>> _faults;

    private readonly Lazy<Dictionary<long, ServedTable>> _byIncarnation;

    private readonly Lazy<ILookup<string, ServedTable>> _byStagedTableName;

    /// <param name="faults">The error for each table that is in the catalogue but cannot be served, by table name.</param>
    public ServedTableSet(IEnumerable<ServedTable> tables, IReadOnlyDictionary<string, ServerError> faults)
    {
        Faults = faults;
        _faults = faults.ToFrozenDictionary(fault => Encoding.UTF8.GetBytes(fault.Key), fault => fault.Value, NameComparer.Instance)
            .GetAlternateLookup<ReadOnlySpan<byte>>();
        Tables = [.. tables.OrderBy(table => table.Name, StringComparer.Ordinal)];
        _byIncarnation = new(() => Tables.ToDictionary(static table => table.Incarnation.Number));
        _byStagedTableName = new(() => Tables.ToLookup(static table => StagedTableNames.TableOf(table.Name)));
        _byName = Tables.ToFrozenDictionary(table => Encoding.UTF8.GetBytes(table.Name), NameComparer.Instance)
            .GetAlternateLookup<ReadOnlySpan<byte>>();
    }

    public static ServedTableSet Empty { get; } = new([], FrozenDictionary<string, ServerError>.Empty);

    /// <summary>The revision of the catalogue that lists these tables.</summary>
    public long CatalogueRevision { get; init; }

    /// <summary>Sorted by name.</summary>
    public IReadOnlyList<ServedTable> Tables { get; }

    public IReadOnlyDictionary<string, ServerError> Faults { get; }

    /// <summary>The placement that limits this site to certain tables, or null if the site has all tables.</summary>
    public Placement? Placement { get; init; }

    /// <summary>
    /// The tables that this site is not allowed to have. Their Raft groups run, but their data is neither fetched nor served.
    /// </summary>
    public IReadOnlyList<ServedTable> ExcludedByPlacement { get; init; } = [];

    /// <summary>Returns <see cref="Faults"/>, and the open tables whose data is unusable. A promotion counts both as missing.</summary>
    public IReadOnlyDictionary<string, ServerError> FaultsAndDamage()
    {
        Dictionary<string, ServerError> faults = new(Faults, StringComparer.Ordinal);
        foreach (ServedTable table in Tables.Where(static table => table.FindDamage() is not null))
            faults[table.Name] = new ServerError(ErrorKind.DataLoss, $"table '{table.Name}' is damaged on this node");
        foreach (ServedTable table in Tables.Where(static table => table.MayHoldLostTable))
            faults[table.Name] = ServerError.Unavailable(table.StillSyncingMessage);
        return faults;
    }

    public ServerError? CheckAllowed(ReadOnlySpan<byte> name) => Placement?.CheckAllowed(Encoding.UTF8.GetString(name));

    public ServerError? FindFault(ReadOnlySpan<byte> name) =>
        CheckAllowed(name) ?? (_faults.TryGetValue(name, out ServerError? fault) ? fault : null);

    public bool TryGet(ReadOnlySpan<byte> name, [NotNullWhen(true)] out ServedTable? table) => _byName.TryGetValue(name, out table);

    public ServedTable? Find(string name) => TryGet(Encoding.UTF8.GetBytes(name), out ServedTable? table) ? table : null;

    public ServedTable? Find(long incarnation) => _byIncarnation.Value.GetValueOrDefault(incarnation);

    /// <summary>Returns those of a table, its draft and its ring tables that are served, sorted by name.</summary>
    public IEnumerable<ServedTable> FindWithDraftAndRings(string name) => _byStagedTableName.Value[name];

    private sealed class NameComparer : IEqualityComparer<byte[]>, IAlternateEqualityComparer<ReadOnlySpan<byte>, byte[]>
    {
        public static readonly NameComparer Instance = new();

        public bool Equals(byte[]? x, byte[]? y) => x.AsSpan().SequenceEqual(y);

        public int GetHashCode(byte[] obj) => GetHashCode(obj.AsSpan());

        public byte[] Create(ReadOnlySpan<byte> alternate) => alternate.ToArray();

        public bool Equals(ReadOnlySpan<byte> alternate, byte[] other) => alternate.SequenceEqual(other);

        public int GetHashCode(ReadOnlySpan<byte> alternate) => (int)XxHash3.HashToUInt64(alternate);
    }
}
