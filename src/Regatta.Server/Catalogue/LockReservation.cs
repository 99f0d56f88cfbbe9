using System.Globalization;
using System.IO.Hashing;
using System.Text;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>A lock that a client of a replaced table may still believe to hold. Nobody gets it in the new table until this ends.</summary>
/// <remarks>
/// A lock is any key that has a lease. Short leases reserve all locks, so that it does not matter how a library names its keys. A long
/// lease reserves only its own keys and queues, or one key with a TTL of a month would stop all locks for that long.
/// </remarks>
/// <param name="Lock">The hash of a key or of a queue's prefix, or <see cref="AllLocks"/>. Sites without the table see it too.</param>
/// <param name="Lease">The id under which the reservation can be revoked.</param>
/// <param name="Seconds">How long it lasts from when it was stored.</param>
internal readonly record struct LockReservation(long Lock, long Lease, long Seconds)
{
    public const long AllLocks = 0;

    /// <summary>The longest TTL that reserves all locks. It is the default of etcd's sessions.</summary>
    public const long ShortTtlSeconds = 60;

    /// <summary>Keeps a table's record below a megabyte. The shortest of any further reservations become one for all locks.</summary>
    public const int MaxCount = 8192;

    /// <summary>A client counts the TTL from when it receives the reply.</summary>
    private const long GraceSeconds = 1;

    /// <summary>Returns a reservation of all locks. It stands for many leases, so its id is none of theirs.</summary>
    public static LockReservation OfAllLocks(long ttlSeconds) =>
        new(AllLocks, Random.Shared.NextInt64(1, long.MaxValue), ttlSeconds + GraceSeconds);

    public static IEnumerable<LockReservation> Of(TableLease lease)
    {
        if (lease.TtlSeconds <= ShortTtlSeconds)
            return lease.Keys.Take(1).Select(_ => OfAllLocks(lease.TtlSeconds));
        long seconds = RoundUp(lease.TtlSeconds + GraceSeconds);
        return lease.Keys.Select(key => new LockReservation(LockOf(key.Span, lease.Id), lease.Id, seconds));
    }

    /// <summary>Returns at most <see cref="MaxCount"/> reservations and one of all locks, which together cover the given ones.</summary>
    public static LockReservation[] Combine(IEnumerable<LockReservation> reservations)
    {
        ILookup<bool, LockReservation> coversAll =
            reservations.OrderByDescending(static one => one.Seconds).ToLookup(static one => one.Lock == AllLocks);
        IEnumerable<LockReservation> merged = coversAll[true].Concat(coversAll[false].Skip(MaxCount));
        long secondsOfAll = merged.Select(static one => one.Seconds).DefaultIfEmpty().Max();
        IEnumerable<LockReservation> single = coversAll[false].Take(MaxCount);
        return secondsOfAll == 0 ? [.. single] : [.. single, OfAllLocks(secondsOfAll - GraceSeconds)];
    }

    /// <summary>
    /// Returns the locks that a write can take: it puts a key with a lease, and either compares first or joins a queue. Any other put would
    /// overwrite the holder's key, so it excludes nobody.
    /// </summary>
    public static long[] FindRequestedLocks(TxnCommand txn)
    {
        bool isConditional = txn.AllCompares.Any();
        return
        [
            .. from put in txn.Operations.OfType<TxnOp.Put>()
               where put.LeaseId != 0 && (isConditional || IsQueueKey(put.Key.Span, put.LeaseId))
               select LockOf(put.Key.Span, put.LeaseId),
        ];
    }

    private static long LockOf(ReadOnlySpan<byte> key, long lease)
    {
        ReadOnlySpan<byte> name = IsQueueKey(key, lease) ? key[..(key.LastIndexOf((byte)'/') + 1)] : key;
        return (long)XxHash3.HashToUInt64(name) | 1;
    }

    /// <summary>Each caller of etcd's locks and elections puts the key <c>NAME/LEASE</c>. Some libraries write the id in decimal.</summary>
    private static bool IsQueueKey(ReadOnlySpan<byte> key, long lease)
    {
        string last = Encoding.ASCII.GetString(key[(key.LastIndexOf((byte)'/') + 1)..]);
        bool isHexadecimal = long.TryParse(last, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out long id) && id == lease;
        return isHexadecimal || last == lease.ToString(CultureInfo.InvariantCulture);
    }

    /// <summary>Adds at most a 32nd, so that few reservations end at different times. Each such time costs a write.</summary>
    private static long RoundUp(long seconds)
    {
        long step = 1L << (int)Math.Max(0, long.Log2(seconds) - 5);
        return (seconds + step - 1) / step * step;
    }
}
