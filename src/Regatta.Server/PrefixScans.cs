using Regatta.Core;

namespace Regatta.Server;

internal static class PrefixScans
{
    /// <summary>Decodes all records whose keys have the prefix, in key order. Only for small ranges, such as the catalogue's.</summary>
    public static List<T> ReadPrefix<T>(this ITableView view, ReadOnlyMemory<byte> prefix, Func<ITableCursor, T> decode)
    {
        List<T> records = [];
        using ITableCursor cursor = view.Scan(KeyRange.WithPrefix(prefix));
        while (cursor.MoveNext())
            records.Add(decode(cursor));
        return records;
    }
}
