using System.Buffers.Binary;
using System.Globalization;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;

namespace Regatta.Api.Messages;

/// <summary>Formats and parses the opaque, URL-safe text at which a watch resumes: gRPC's position, and HTTP's event id.</summary>
/// <remarks>
/// The text is <c>HISTORY-INCARNATION-CHAIN-REVISION-SKIP</c>. The first two fields identify the table, CHAIN is an optional hash of its
/// history, and SKIP counts the events of REVISION that the client already has. HISTORY is the deployment's history id XOR the epoch.
/// </remarks>
internal sealed class WatchPositions(TableCatalogue catalogue)
{
    public static string Format(WatchResumePoint point)
    {
        UInt128 history = ToNumber(point.Incarnation.History) ^ (ulong)point.Epoch;
        return $"{history:x32}-{point.Incarnation.Number}-{point.Start.Chain?.Value:x32}-{point.Start.Revision}-{point.Start.EventsToSkip}";
    }

    /// <returns>Null if the text is malformed.</returns>
    public WatchResumePoint? Parse(string text)
    {
        if (text.Split('-', 6) is not [var history, var incarnation, var chain, var revision, var skip])
            return null;
        if (!Guid.TryParseExact(history, "N", out Guid id) || !long.TryParse(incarnation, out long number))
            return null;
        if (ParseStart(chain, revision, skip) is not { } start)
            return null;
        UInt128 epoch = ToNumber(id) ^ ToNumber(catalogue.HistoryId);
        bool isFromThisDeployment = epoch <= SiteEpoch.MaxRank;
        if (isFromThisDeployment)
            return new WatchResumePoint(new Incarnation(catalogue.HistoryId, number), (long)epoch, start);
        return new WatchResumePoint(new Incarnation(id, number), Epoch: 0, start);
    }

    private static UInt128 ToNumber(Guid id)
    {
        Span<byte> bytes = stackalloc byte[16];
        id.TryWriteBytes(bytes, bigEndian: true, out _);
        return BinaryPrimitives.ReadUInt128BigEndian(bytes);
    }

    private static WatchStart? ParseStart(string chain, string revision, string skip)
    {
        UInt128 hash = 0;
        if (chain != "" && !UInt128.TryParse(chain, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out hash))
            return null;
        if (!long.TryParse(revision, out long nextRevision) || nextRevision <= 0 || !int.TryParse(skip, out int skipCount))
            return null;
        return new WatchStart(nextRevision, skipCount, chain == "" ? null : new ChainHash(hash));
    }
}
