using System.Collections.Immutable;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Regatta.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Catalogue;

/// <summary>The size quota of a table or a pattern, at the catalogue's key <c>quota/size/TABLE</c>.</summary>
internal sealed record SizeRecord(long MaxBytes);

/// <summary>The write rate limits of one identity, stored in the catalogue under <c>quota/rate/IDENTITY</c>. 0 means no limit.</summary>
internal sealed record RateRecord(long WritesPerSecond, long BytesPerSecond);

/// <summary>All quotas at one revision of the catalogue. Immutable.</summary>
internal sealed record QuotaSet(
    ImmutableSortedDictionary<string, SizeRecord> SizeQuotasByTable, ImmutableSortedDictionary<string, RateRecord> Rates)
{
    private readonly PatternMap<SizeRecord> _sizes = new(SizeQuotasByTable);
    private readonly PatternMap<RateRecord> _rates = new(Rates);

    public bool IsEmpty { get; } = SizeQuotasByTable.IsEmpty && Rates.IsEmpty;

    /// <summary>Returns a table's size quota in bytes, or null if it has none. <c>NAME@draft</c> uses the quota of <c>NAME</c>.</summary>
    public long? MaxBytesOf(string table) => _sizes.Find(StagedTableNames.TableOf(table))?.MaxBytes;

    /// <summary>Returns the quota that applies to a table that is no draft or ring, or null if none does.</summary>
    public SizeQuota? FindSize(string table)
    {
        if (_sizes.FindKey(table) is not { } key)
            return null;
        return new SizeQuota { Table = table, MaxBytes = SizeQuotasByTable[key].MaxBytes, Pattern = key == table ? "" : key };
    }

    public RateRecord? FindRate(string identity) => _rates.Find(identity);

    /// <param name="changes">A size of 0 removes a quota.</param>
    public QuotaSet With(IEnumerable<SizeQuota> changes)
    {
        ImmutableSortedDictionary<string, SizeRecord> sizes = SizeQuotasByTable;
        foreach (SizeQuota change in changes)
            sizes = change.MaxBytes > 0 ? sizes.SetItem(change.Table, new SizeRecord(change.MaxBytes)) : sizes.Remove(change.Table);
        return new QuotaSet(sizes, Rates);
    }

    public QuotaList ToMessage() => new()
    {
        Sizes = { SizeQuotasByTable.Select(static entry => new SizeQuota { Table = entry.Key, MaxBytes = entry.Value.MaxBytes }) },
        Rates =
        {
            Rates.Select(static entry =>
                new WriteRate
                {
                    Who = entry.Key,
                    WritesPerSecond = entry.Value.WritesPerSecond,
                    BytesPerSecond = entry.Value.BytesPerSecond,
                }),
        },
    };
}

[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase)]
[JsonSerializable(typeof(SizeRecord))]
[JsonSerializable(typeof(RateRecord))]
internal sealed partial class QuotaRecords : JsonSerializerContext
{
    private const string SizePrefix = "quota/size/";
    private const string RatePrefix = "quota/rate/";

    public static QuotaSet Read(ITableView view) =>
        new(Read(view, SizePrefix, Default.SizeRecord), Read(view, RatePrefix, Default.RateRecord));

    public static TableCommand ToCommand(SizeQuota quota) =>
        ToCommand(SizePrefix + quota.Table, quota.MaxBytes == 0 ? null : new SizeRecord(quota.MaxBytes));

    public static TableCommand ToCommand(WriteRate rate) => ToCommand(
        RatePrefix + rate.Who,
        rate is { WritesPerSecond: 0, BytesPerSecond: 0 } ? null : new RateRecord(rate.WritesPerSecond, rate.BytesPerSecond));

    private static TableCommand ToCommand(string name, object? record)
    {
        byte[] key = Encoding.UTF8.GetBytes(name);
        if (record is null)
            return new DeleteRangeCommand(KeyRange.Single(key), WantPrevious: false, WantCount: false);
        return new PutCommand(key, JsonSerializer.SerializeToUtf8Bytes(record, record.GetType(), Default), WantPrevious: false);
    }

    private static ImmutableSortedDictionary<string, T> Read<T>(ITableView view, string prefix, JsonTypeInfo<T> type)
    {
        var records = ImmutableSortedDictionary.CreateBuilder<string, T>(StringComparer.Ordinal);
        using ITableCursor cursor = view.Scan(KeyRange.WithPrefix(Encoding.UTF8.GetBytes(prefix)));
        while (cursor.MoveNext())
            records.Add(Encoding.UTF8.GetString(cursor.Key[prefix.Length..]), JsonSerializer.Deserialize(cursor.Value, type)!);
        return records.ToImmutable();
    }
}
