using System.Collections.Immutable;
using System.Globalization;

namespace Regatta.Server.Options;

/// <summary>A port that serves one table to etcd clients. It listens on the same network interface as <c>api.address</c>.</summary>
/// <param name="Number">The port number, or 0 to let the operating system choose a free port.</param>
public sealed record EtcdPort(int Number, string Table)
{
    public override string ToString() => string.Create(CultureInfo.InvariantCulture, $"{Number}={Table}");

    /// <summary>Parses a list such as <c>2379=default,2380=locks</c>.</summary>
    internal static bool TryParseAll(string text, out ImmutableArray<EtcdPort> value, out string? error)
    {
        ImmutableArray<EtcdPort>.Builder ports = ImmutableArray.CreateBuilder<EtcdPort>();
        error = null;
        foreach (string part in text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
        {
            string[] sides = part.Split('=', 2);
            if (sides.Length < 2 || !ushort.TryParse(sides[0], NumberStyles.None, CultureInfo.InvariantCulture, out ushort number))
                error = "must be a list of PORT=TABLE separated by commas, such as 2379=default";
            else if (StagedTableNames.Validate(sides[1]) is { } nameError)
                error = $"names a table that cannot exist ({nameError})";
            else if (number > 0 && ports.Any(port => port.Number == number))
                error = $"names the port {number} twice";
            else
                ports.Add(new EtcdPort(number, sides[1]));
        }

        value = ports.ToImmutable();
        return error is null;
    }
}
