using System.Globalization;
using System.Text;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Promotions;

/// <summary>Keeps <see cref="Objection">objections</see> across restarts. Thread-safe.</summary>
/// <remarks>Each line is <c>ADDRESS</c>, <c>ADDRESS is ahead in epoch NUMBER</c> or <c>site NAME is ahead in epoch NUMBER</c>.</remarks>
internal sealed class ObjectionFile(NodeDirectory directory)
{
    private const string SitePrefix = "site ";
    private const string EpochSeparator = " is ahead in epoch ";

    private readonly Lock _gate = new();
    private volatile HashSet<Objection> _stored = Read(directory.LeadershipObjectionsPath);

    public IEnumerable<Objection.SiteIsAhead> SitesAhead => _stored.OfType<Objection.SiteIsAhead>();

    public bool Contains(Objection objection) => _stored.Contains(objection);

    /// <summary>Durably replaces the objections of single nodes. Writes nothing if they are the same.</summary>
    /// <exception cref="IOException">The caller must try again.</exception>
    public void ReplaceNodes(IEnumerable<Objection> objections)
    {
        lock (_gate)
            Write([.. objections, .. SitesAhead]);
    }

    /// <summary>Durably replaces <see cref="SitesAhead"/>. Writes nothing if they are the same.</summary>
    /// <exception cref="IOException">The caller must try again.</exception>
    public void ReplaceSitesAhead(IEnumerable<Objection.SiteIsAhead> sites)
    {
        lock (_gate)
            Write([.. _stored.Where(static objection => objection is not Objection.SiteIsAhead), .. sites]);
    }

    private static HashSet<Objection> Read(string path) => File.Exists(path) ? [.. File.ReadAllLines(path).Select(Parse)] : [];

    private static string Format(Objection objection) => objection switch
    {
        Objection.Refuses(var address) => address,
        Objection.IsAhead(var address, var epoch) => address + EpochSeparator + epoch.ToString(CultureInfo.InvariantCulture),
        Objection.SiteIsAhead(var site, var epoch) => SitePrefix + site + EpochSeparator + epoch.ToString(CultureInfo.InvariantCulture),
    };

    private static Objection Parse(string line)
    {
        int separator = line.LastIndexOf(EpochSeparator, StringComparison.Ordinal);
        if (separator < 0)
            return new Objection.Refuses(line);

        // A damaged line equals no node's address, so it has no effect.
        if (!long.TryParse(line.AsSpan(separator + EpochSeparator.Length), CultureInfo.InvariantCulture, out long epoch))
            return new Objection.Refuses(line);
        string subject = line[..separator];
        if (subject.StartsWith(SitePrefix, StringComparison.Ordinal))
            return new Objection.SiteIsAhead(subject[SitePrefix.Length..], epoch);
        return new Objection.IsAhead(subject, epoch);
    }

    private void Write(HashSet<Objection> current)
    {
        if (current.SetEquals(_stored))
            return;
        MirroredFile.Write(directory.LeadershipObjectionsPath, Encoding.UTF8.GetBytes(string.Join('\n', current.Select(Format))));
        _stored = current;
    }
}
