using System.Globalization;
using System.Text;
using Regatta.Storage.Files;

namespace Regatta.Server.Promotions;

/// <summary>Keeps <see cref="Objection">objections</see> across restarts. Not thread-safe.</summary>
/// <remarks>
/// Each line is <c>ADDRESS</c> or <c>ADDRESS is ahead in epoch NUMBER</c>.
/// </remarks>
internal sealed class ObjectionFile(string path)
{
    private const string EpochSeparator = " is ahead in epoch ";

    private HashSet<Objection> _stored = File.Exists(path) ? [.. File.ReadAllLines(path).Select(Parse)] : [];

    public bool Contains(Objection objection) => _stored.Contains(objection);

    /// <summary>Replaces the stored objections durably. Writes nothing if they are the same.</summary>
    /// <exception cref="IOException">The caller must try again.</exception>
    public void Replace(IEnumerable<Objection> objections)
    {
        HashSet<Objection> current = [.. objections];
        if (current.SetEquals(_stored))
            return;

        MirroredFile.Write(path, Encoding.UTF8.GetBytes(string.Join('\n', current.Select(Format))));
        _stored = current;
    }

    private static string Format(Objection objection) => objection is Objection.IsAhead ahead
        ? ahead.Address + EpochSeparator + ahead.Epoch.ToString(CultureInfo.InvariantCulture)
        : objection.Address;

    private static Objection Parse(string line)
    {
        int separator = line.LastIndexOf(EpochSeparator, StringComparison.Ordinal);
        if (separator < 0)
            return new Objection.Refuses(line);

        // A damaged line equals no node's address, so it has no effect.
        if (!long.TryParse(line.AsSpan(separator + EpochSeparator.Length), CultureInfo.InvariantCulture, out long epoch))
            return new Objection.Refuses(line);
        return new Objection.IsAhead(line[..separator], epoch);
    }
}
