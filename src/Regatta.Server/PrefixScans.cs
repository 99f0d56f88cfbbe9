using Regatta.Core;

namespace Regatta.Server;

internal static class PrefixScans
{
    /// <summary>Decodes all records whose keys have the prefix, in key order. Only for small ranges, such as the catalogue's.</summary>
    public static List<T> ReadPrefix<T>(this ITableView view, ReadOnlyMemory<byte> prefix, Func<ITableCursor, T> decode) =>
        view.ReadRange(KeyRange.WithPrefix(prefix), decode);

    /// <summary>Decodes all records in the range, in key order.</summary>
    public static List<T> ReadRange<T>(this ITableView view, KeyRange keys, Func<ITableCursor, T> decode)
    {
        List<T> records = [];
        using ITableCursor cursor = view.Scan(keys);
        while (cursor.MoveNext())
            records.Add(decode(cursor));
        return records;
    }
}
